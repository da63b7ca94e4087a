#!/usr/bin/env bash
# Each level and shape of ML-DSA on five nodes: one caller's latency, throughput against the bare arithmetic, and the signers' traffic.
#
#   scripts/bench/ml-dsa.sh [SECONDS]   of each measurement, by default 5
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
seconds=${1:-5}
[[ $seconds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/ml-dsa.sh [SECONDS]'

start_cluster 5
quietly cluster settings --enable ml-dsa
for threshold in 2 3; do
  for level in 44 65 87; do
    key=k$level-$threshold
    quietly key create "$key" --suite "ml-dsa-$level" --threshold "$threshold"
    bench sign --key "$key" --clients 1 --seconds "$seconds"
    latency="p50 $(figure p50_ms) ms, p99 $(figure p99_ms) ms"
    measured=$("$BIN/bare-ml-dsa" "$level" "$threshold" "$seconds")
    read -r bare bytes <<<"$measured"
    bench sign --key "$key" --clients 8 --seconds "$seconds"
    rate=$(figure signatures_per_second)
    printf 'ML-DSA-%s, %s of %s: %s; %.1f/s, %s of the arithmetic, %d errors; %d kB a signature\n' "$level" "$threshold" \
      "$((2 * threshold - 1))" "$latency" "$rate" "$(ratio "$rate" "$bare")" "$(figure errors)" "$((bytes / 1000))"
  done
done
