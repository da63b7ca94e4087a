#!/usr/bin/env bash
# What many keys cost: making them, looking at them, signing beside them, a start, and a node that takes all of them from a checkpoint.
# Three nodes hold the shares; the fourth is away until the end. 100,000 keys take half an hour and 10 GB of disk.
#
#   scripts/bench-keys.sh [KEYS]   10,000 unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
keys=${1:-10000}
HOLDERS=(--threshold 2 --roster 'node1,node2,node3')

# memory K WHEN
memory() {
  awk -v what="memory of node$1 $2" '/^VmHWM/ { most = $2 } /^VmRSS/ { printf "%-44s%8d MiB, at most %d\n", what, $2 / 1024, most / 1024 }' \
    "/proc/$(node_pid "$1")/status"
}
is_healthy() { symbolond health --config "$CLUSTER/node$1/symbolond.toml" >/dev/null 2>&1; }
# knows K KEY : by the word of that node alone.
knows() { SYMBOLON_ENDPOINTS=$(cut -d, -f "$1" <<<"$SYMBOLON_ENDPOINTS") symbolon key show "$2" >/dev/null 2>&1; }
# signing SECONDS
signing() { symbolon bench sign --key first --clients 64 --seconds "$1" 2>/dev/null | sed -n '1p;$p'; }

start_cluster 4
symbolon key create first "${HOLDERS[@]}" >/dev/null
symbolon audit init --threshold 2 --roster node1,node2,node3 >/dev/null
kill_node 4
signing 10
symbolon bench keygen --keys "$keys" --parallel 64 "${HOLDERS[@]}" --keep
memory 1 'after making them'

timed 'key create' symbolon key create last "${HOLDERS[@]}"
timed 'key show' symbolon key show last
timed 'status' symbolon status
symbolon bench audit
# For as long as a request lives: then a node remembers as many as it ever will at this rate.
signing 60
memory 1 'after a minute of signing'
kill_node 3
start_node 3
timed 'a start after SIGKILL, until healthy' wait_for 'node3 to be healthy' 120 is_healthy 3
start_node 4
timed 'a node without them, until it has them' wait_for 'node4 to catch up' 600 knows 4 last
timed 'key list, a page of 100' symbolon key list --limit 100
memory 3 'after its start'
memory 4 'after the checkpoint'
