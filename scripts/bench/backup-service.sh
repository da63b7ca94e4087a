#!/usr/bin/env bash
# The backup service with many 2-of-3 keys and two of three custodians: how long a rotation takes until it is written, and the
# time and memory of a backup and a restore.
#
#   scripts/bench/backup-service.sh [KEYS]   10,000 by default
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
keys=${1:-10000}
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

# measured WHAT ARGUMENTS... : the time and the peak memory of `symbolon`.
measured() {
  python3 -c '
import resource, subprocess, sys, time
begun = time.monotonic()
subprocess.run(sys.argv[2:], stdout=subprocess.DEVNULL, check=True)
peak_mb = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss * 1024 / 1e6
print(f"{sys.argv[1]:44}{time.monotonic() - begun:8.1f} s, at most {peak_mb:.0f} MB")
' "$1" "$BIN/symbolon" "${@:2}" 2>"$WORK/notes" || fail "$1: $(<"$WORK/notes")"
}

# Under `backup-require`, a rotation returns once it is written. Prints the median of nine in milliseconds.
rotation_ms() {
  local service
  "$BIN/symbolon" backup run --dir folder 2>"$WORK/service.log" &
  service=$!
  quietly cluster settings --enable backup-require
  quietly key rotate data --timeout 240
  for _ in {1..9}; do timed rotate symbolon key rotate data; done | awk '{ print $2 }' >"$WORK/times"
  quietly cluster settings --disable backup-require
  kill "$service" && wait "$service"
  median "$WORK/times" 1
}

(
  start_cluster 3
  cd "$files"
  for name in alice bob carol; do symbolon custodian new "$name" &>/dev/null; done
  custody=$(symbolon custodian set --threshold 2 ./*.custodian -o json | grep -o '"digest":"[0-9a-f]*' | cut -d'"' -f4)
  quietly key create data --purpose encrypt --backup
  alone=$(rotation_ms)
  timed "create $keys keys" symbolon bench keygen --keys "$keys" --parallel 64 --keep --context "symbolon.backup=$custody"
  measured 'backup run --once' backup run --dir folder --once
  among=$(rotation_ms)
  printf '%-44s%8.0f ms, %s times that of a key alone\n' 'a rotation, until it is written' "$among" "$(ratio "$among" "$alone")"
  measured 'backup verify, by one custodian' backup verify folder --key alice.key
  printf '%-44s%8d MB\n' 'the folder' "$(du -s --apparent-size -B MB folder | tr -dc 0-9)"
)
(
  start_cluster 3
  cd "$files"
  fingerprint=$(symbolon restore begin --from folder --out invitation 2>/dev/null | sed -n 's/^fingerprint //p')
  for name in alice bob; do
    measured "restore deal, by $name" \
      restore deal folder --key "$name.key" --invitation invitation --fingerprint "$fingerprint" --out "$name.handover"
  done
  measured 'restore apply' restore apply alice.handover bob.handover
  measured 'restore confirm' restore confirm --all
  memory 1 'after the restore'
)
