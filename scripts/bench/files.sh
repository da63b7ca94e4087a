#!/usr/bin/env bash
# Encrypts and decrypts one large file with symbolon and with stock age, in turns. Prints the best time of each, symbolon's speed as
# a share of age's, and its peak memory. symbolon's time includes the request to the cluster and syncing the output. age does not sync, so
# both are also timed without a disk, writing to /dev/null.
#
#   scripts/bench/files.sh [MIB [ROUNDS]]   1,024 and 3 by default; needs age, GNU time, and three times the size in TMPDIR
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
mib=${1:-1024} rounds=${2:-3}
command -v age >/dev/null || fail "age is not installed"
[[ -x /usr/bin/time ]] || fail "GNU time is not installed"

start_cluster 3
cd "$WORK"
symbolon key create bench --purpose encrypt &>/dev/null
age-keygen -o age.key 2>/dev/null
head -c "${mib}M" /dev/urandom >plain

declare -A best_ms peak_kib
# measure NAME COMMAND... : starts without dirty pages, so that no run pays for the one before.
measure() {
  local name=$1 begun ms kib
  shift
  sync -f .
  begun=${EPOCHREALTIME/[.,]/}
  /usr/bin/time -f %M -o memory "$@" >/dev/null 2>notes || fail "$name: $(<notes)"
  ms=$(((${EPOCHREALTIME/[.,]/} - begun) / 1000)) kib=$(<memory)
  if ((ms <= ${best_ms[$name]:-$ms})); then best_ms[$name]=$ms; fi
  if ((kib >= ${peak_kib[$name]:-0})); then peak_kib[$name]=$kib; fi
}
check() {
  cmp plain decrypted || fail "the decrypted file differs"
  rm encrypted decrypted
}
for ((round = 0; round < rounds; round++)); do
  measure age-encrypt age --encrypt -i age.key -o encrypted plain
  measure age-decrypt age --decrypt -i age.key -o decrypted encrypted
  measure 'age-encrypt, no disk' age --encrypt -i age.key plain
  measure 'age-decrypt, no disk' age --decrypt -i age.key encrypted
  check
  measure encrypt "$BIN/symbolon" encrypt bench plain --out encrypted
  measure decrypt "$BIN/symbolon" decrypt encrypted --out decrypted
  measure 'encrypt, no disk' "$BIN/symbolon" encrypt bench plain
  measure 'decrypt, no disk' "$BIN/symbolon" decrypt encrypted
  check
done

printf '%d MiB, best of %d, age %s\n' "$mib" "$rounds" "$(age --version)"
printf '%-18s%12s%12s%8s%14s\n' '' symbolon age ratio 'peak memory'
for name in {encrypt,decrypt}{,', no disk'}; do
  ours=${best_ms[$name]} theirs=${best_ms[age-$name]}
  ratio=$((100 * theirs / ours))
  printf '%-18s%9d ms%9d ms%5d.%02d%10d MiB\n' "$name" "$ours" "$theirs" $((ratio / 100)) $((ratio % 100)) $((${peak_kib[$name]} / 1024))
done
