#!/usr/bin/env bash
# What many keys cost: generating them, reading them, signing with 10,000 of them, and signing while a snapshot is taken and installed.
# Three nodes hold the shares; the fourth is away until the end. 100,000 keys take half an hour and 10 GB of disk.
#
#   scripts/bench/keys.sh [KEYS]   10,000 unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
keys=${1:-10000}
HOLDERS=(--threshold 2 --roster 'node1,node2,node3')

is_healthy() { symbolond health --config "$CLUSTER/node$1/symbolond.toml" >/dev/null 2>&1; }
# knows K KEY : by the word of that node alone.
knows() { SYMBOLON_ENDPOINTS=$(cut -d, -f "$1" <<<"$SYMBOLON_ENDPOINTS") symbolon key show "$2" >/dev/null 2>&1; }
applied() { symbolond health --config "$CLUSTER/node1/symbolond.toml" | cut -d' ' -f4; }
add_entry() { quietly key policy last --refresh-every "$((30 + RANDOM))d"; }

# signing WHAT SECONDS ARGUMENTS...
signing() {
  bench sign --clients 64 --seconds "$2" "${@:3}"
  printf '%-44s%8.0f/s, p99 %.1f ms, longest %.1f ms, %d errors\n' "$1" "$(figure signatures_per_second)" "$(figure p99_ms)" \
    "$(figure max_ms)" "$(figure errors)"
}

# meanwhile WHAT COMMAND... : runs the command 5 s after signing begins, which is 4 s after `bench sign` starts.
meanwhile() {
  (mkdir -p "$WORK/beside" && WORK=$WORK/beside && sleep 9 && "${@:2}") &
  signing "$1" "$((10 + keys / 3000))" --key first
  wait $!
  printf '%-44s%8s\n' '  longest / usual p99' "$(ratio "$(figure max_ms)" "$usual_ms")"
}

# A snapshot is due at every multiple of this index. The interval grows with the keys, also with those that fill the log.
SNAPSHOT_ENTRIES=16384
while ((SNAPSHOT_ENTRIES <= 2 * keys)); do ((SNAPSHOT_ENTRIES *= 2)); done
# Fills the log up to a few entries before the next snapshot. A new key takes at most eight.
approach_snapshot() {
  due=$((($(applied) + 100) / SNAPSHOT_ENTRIES * SNAPSHOT_ENTRIES + SNAPSHOT_ENTRIES))
  while ((due - $(applied) > 100)); do
    quietly bench keygen --keys $(((due - $(applied) - 50) / 8)) --parallel 64 "${HOLDERS[@]}" --keep
  done
  while ((due - $(applied) > 12)); do add_entry; done
}
take_snapshot() { while (($(applied) < due)); do add_entry; done; }
install_snapshot() { timed 'an empty node, until it has the keys' wait_for 'node4 to catch up' 600 knows 4 last; }

time_console() {
  local address=127.0.0.1:$((BASE_PORT + 2)) page
  "$BIN/symbolon-agent" --init "$CLUSTER/kms" &>/dev/null
  "$BIN/symbolon-agent" --console "$address" --token-file "$CLUSTER/kms/token" 2>"$CLUSTER/agent.log" &
  RESTARTED+=($!)
  wait_for 'the console' 30 curl -qsf --noproxy '*' -o /dev/null "http://$address/console.css"
  for page in / /keys '/key?name=last'; do
    timed "the console's $page" curl -qsSf --noproxy '*' --header @<(echo "Authorization: Bearer $(<"$CLUSTER/kms/token")") "http://$address$page"
  done
}

BASE_PORT=${BASE_PORT:-$(free_base_port 4)}
METRICS=127.0.0.1:$((BASE_PORT + 1))
start_cluster 4
kill_node 2 TERM
printf '\n[metrics]\nlisten = "%s"\n' "$METRICS" >>"$CLUSTER/node2/symbolond.toml"
start_node 2
wait_for 'node2 to be healthy' 60 is_healthy 2
quietly key create first "${HOLDERS[@]}"
quietly audit init "${HOLDERS[@]}"
kill_node 4
bench keygen --keys $((keys < 10000 ? keys : 10000)) --parallel 64 "${HOLDERS[@]}" --keep
prefix=$(grep -o 'bench-[0-9a-f]*' <<<"$report")
printf '%-44s%8.0f/s\n' 'generating keys, 64 at a time' "$(figure keys_per_second)"
((keys <= 10000)) || quietly bench keygen --keys $((keys - 10000)) --parallel 64 "${HOLDERS[@]}" --keep
memory 1 'after generating them'
timed 'key create' symbolon key create last "${HOLDERS[@]}"
timed 'key show' symbolon key show last
timed 'key list, a page of 100' symbolon key list --limit 100
timed 'status' symbolon status
timed 'status, again' symbolon status
timed 'a scrape of the metrics' curl -qsSf --noproxy '*' "http://$METRICS/metrics"
time_console
symbolon bench audit

signing 'signing with one key' 10 --key first
one=$(figure ratio arithmetic) usual_ms=$(figure p99_ms)
signing 'signing with up to 10,000 keys in turn' 10 --prefix "$prefix"
printf '%-44s%8s\n' '  many / one, each relative to its limit' "$(ratio "$(figure ratio arithmetic)" "$one")"
approach_snapshot
meanwhile 'signing while a snapshot is taken' take_snapshot
(sleep 9 && exec "$BIN/symbolond" run --config "$CLUSTER/node4/symbolond.toml") >>"$CLUSTER/node4/log" 2>&1 &
RESTARTED+=($!)
meanwhile 'signing while node4 installs it' install_snapshot
memory 1 'after signing'
memory 4 'after the snapshot'
kill_node 3
start_node 3
timed 'a start after SIGKILL, until healthy' wait_for 'node3 to be healthy' 120 is_healthy 3
