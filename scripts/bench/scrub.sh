#!/usr/bin/env bash
# What a scrub of a large store costs: the latency of signatures while a node scrubs, against the rest of the same minute.
#
#   scripts/bench/scrub.sh [KEYS]   10,000 unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"

metrics_address() { echo "127.0.0.1:$((BASE_PORT + $1))"; }
series() { curl -qsSf --noproxy '*' "http://$(metrics_address "$1")/metrics" | awk -v name="$2" '$1 == name { print $2 }'; }
p99() { sort -n | awk '{ all[NR] = $1 } END { print all[int(NR * 0.99) + 1] }'; }

# latencies 0|1 : of the signatures outside every scrub, or during one.
latencies() {
  awk -v wanted="$1" 'NR == FNR { end[FNR] = $1; took[FNR] = $2; next }
    { during = 0; for (k in end) if ($1 <= end[k] && $1 + $2 / 1000 >= end[k] - took[k]) during = 1 }
    during == wanted && FNR > 1000 { print $2 }' "$WORK/scrubs" "$WORK/latencies"
}

BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
quietly key create first
quietly bench keygen --keys "${1:-10000}" --parallel 64 --keep
# With this interval, each node scrubs once in the second half of its first minute.
for node in 1 2 3; do
  kill_node "$node" TERM
  sed -i '1i scrub_minutes = 1' "$CLUSTER/node$node/symbolond.toml"
  printf '\n[metrics]\nlisten = "%s"\n' "$(metrics_address "$node")" >>"$CLUSTER/node$node/symbolond.toml"
done
for node in 1 2 3; do start_node "$node"; done
wait_for 'the nodes' 60 reachable_with_leader 3
"$BIN/latencies" first 80 | sort -n >"$WORK/latencies"
for node in 1 2 3; do
  echo "$(series "$node" symbolon_scrub_last_timestamp_seconds) $(series "$node" symbolon_scrub_duration_seconds)"
done >"$WORK/scrubs"

usual=$(latencies 0 | p99) during=$(latencies 1 | p99)
printf '%-44s%8d MB\n' 'a store' "$(du -s -B MB "$CLUSTER/node1/store" | cut -dM -f1)"
printf '%-44s%8.1f s\n' 'a scrub, under that load' "$(median "$WORK/scrubs" 2)"
printf '%-44s%8.1f ms\n' 'p99 of signing' "$usual"
printf '%-44s%8.1f ms, %s times that\n' 'p99 during a scrub' "$during" "$(ratio "$during" "$usual")"
