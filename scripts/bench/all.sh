#!/usr/bin/env bash
# Figures of this machine, from clusters on loopback, as one table: signatures, keys, refreshes, changes, proofs, overload, slower
# networks, failover, worker threads, and the comparison with Vault if that is installed. Takes about twenty minutes.
#
#   scripts/bench/all.sh [SECONDS]   per measurement, 5 unless told
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
seconds=${1:-5}

# row WHAT PER-SECOND P50 P99 [NOTE] : numbers that are empty are left out.
row() {
  awk -v what="$1" -v rate="$2" -v p50="$3" -v p99="$4" -v note="${5:-}" '
    function cell(number, width, digits) { return number == "" ? sprintf("%" width "s", "") : sprintf("%" width "." digits "f", number) }
    BEGIN { sub(/ +$/, "", note); printf "%-52s%s%s%s  %s\n", what, cell(rate, 11, rate < 100), cell(p50, 10, 1), cell(p99, 10, 1), note }'
}
# calls WHAT [OBJECT] : rate and times of calls.
calls() { row "$1" "$(figure "${3:-per_second}" "${2:-}")" "$(figure p50_ms "${2:-}")" "$(figure p99_ms "${2:-}")"; }
# signing WHAT ARGUMENTS...
signing() {
  local what=$1
  shift
  bench sign --seconds "$seconds" "$@"
  row "$what" "$(figure signatures_per_second)" "$(figure p50_ms)" "$(figure p99_ms)" \
    "$(figure ratio arithmetic) of what arithmetic leaves room for, $(figure errors) errors"
}
# On a cluster of five nodes with a round trip between them, milliseconds, in a shell of its own, which cleans up when it ends.
cluster() {
  # shellcheck source=scripts/cluster.sh
  . scripts/cluster.sh
  start_cluster 5 "$1"
  quietly key create two --threshold 2 --roster node1,node2,node3
  quietly key create three --threshold 3
}

printf '%-52s%11s%10s%10s\n' '' 'per second' 'p50 ms' 'p99 ms'
(
  cluster 0
  signing 'signatures, 2 of 3, one client' --key two
  signing 'signatures, 2 of 3, 64 clients, 32 in a request' --key two --clients 64 --messages 32
  signing 'signatures, 2 of 3, 64 clients' --key two --clients 64
  full=$(figure signatures_per_second) full_ms=$(figure p99_ms)
  signing '  twice as many requests, however they fare' --key two --clients $((${full%.*} < 16000 ? 4 * ${full%.*} : 64000)) --rate $((2 * ${full%.*}))
  row '  p99 of those served / p99 at capacity' '' '' '' "$(ratio "$(figure p99_ms)" "$full_ms")"
  signing 'signatures, 3 of 5, one client' --key three
  signing 'signatures, 3 of 5, 64 clients' --key three --clients 64
  quietly key create data --purpose encrypt --threshold 2 --roster node1,node2,node3
  for operation in encrypt decrypt; do
    bench "$operation" --key data --clients 64 --seconds "$seconds"
    row "$operation, 2 of 3, 64 clients" "$(figure per_second)" "$(figure p50_ms)" "$(figure p99_ms)" \
      "$(figure ratio arithmetic) of what arithmetic leaves room for, $(figure errors) errors"
  done
  bench keygen
  calls 'new keys, 3 of 5, one after the other' '' keys_per_second
  bench keygen --keys 1000 --parallel 32 --keep
  calls 'new keys, 3 of 5, 32 at a time' '' keys_per_second
  bench refresh --keys 200 --parallel 8 --clients 1 --threshold 2 --seconds "$seconds"
  row 'refreshes, 2 of 5, 8 at a time' "$(figure refreshes_per_second)" "$(figure refresh_p50_ms)" "$(figure refresh_p99_ms)"
  calls '  signatures of one client before' without signatures_per_second
  calls '  and meanwhile' with signatures_per_second
  bench metadata --key two --seconds "$seconds"
  calls 'looks at a key, 16 clients' reads
  calls 'changes of a key, 16 clients' writes
  quietly audit init
  bench audit --key two --seconds "$seconds"
  row "proofs from a history of $(figure entries) entries" '' "$(figure p50_ms)" "$(figure p99_ms)"
  row 'usage logs, 2 of 3, 64 clients' '' '' '' "$(figure usage_log_percent) % of the processor time of the nodes"
)
for round_trip_ms in 30 100; do
  (
    cluster "$round_trip_ms"
    signing "$round_trip_ms ms between nodes: 2 of 3, one client" --key two
    signing "$round_trip_ms ms between nodes: 2 of 3, 64 clients" --key two --clients 64
    bench keygen
    calls "$round_trip_ms ms between nodes: new keys, 3 of 5" '' keys_per_second
  )
done
printf '\n'
scripts/bench/failover.sh
scripts/bench/startup.sh
scripts/bench/refresh.sh "$seconds"
scripts/bench/holder.sh
printf '\n'
scripts/bench/agent.sh "$seconds" || (($? == 77)) # skipped
scripts/bench/pki.sh "$seconds" || (($? == 77))
