#!/usr/bin/env bash
# What a signature costs: processor time of all nodes per signature, beside the arithmetic alone, for a 2-of-3 key on loopback.
#
#   scripts/bench/cost.sh [SECONDS]   per measurement, 10 unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
seconds=${1:-10}
NODES=3

# measure KEY CLIENTS MESSAGES
measure() {
  local before report
  before=$(ticks "${pids[@]}")
  report=$(symbolon bench sign --key "$1" --clients "$2" --messages "$3" --seconds "$seconds" -o json)
  jq -r --arg key "$1" --argjson clients "$2" --argjson messages "$3" --argjson ticks "$(($(ticks "${pids[@]}") - before))" '
    [$key, $clients, $messages, (.signatures_per_second | round), .p50_ms, .p99_ms, ($ticks * 10000 / .signatures | round),
     .arithmetic.ratio] | @tsv' <<<"$report"
}

command -v jq >/dev/null || fail "this script reads JSON with jq: install it"
start_cluster "$NODES"
mapfile -t pids < <(node_pids)
symbolon key create one-round --threshold 2 >/dev/null
symbolon key create two-rounds --threshold 2 --rounds 2 >/dev/null
symbolon bench sign --key one-round --clients 16 --seconds 2 >/dev/null
printf 'key\tclients\tmessages\tper second\tp50 ms\tp99 ms\tnode CPU us\tof the limit\n'
for key in one-round two-rounds; do
  measure "$key" 1 1
  measure "$key" 64 1
  measure "$key" 64 32
done
