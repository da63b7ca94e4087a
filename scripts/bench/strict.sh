#!/usr/bin/env bash
# What strictness costs: processor time of the nodes and the client for each call, in a strict cluster and in one that is not.
# Both have three nodes on loopback and 2-of-3 keys. They are under load at once, because the speed of a virtual machine
# changes from second to second.
#
#   scripts/bench/strict.sh [SECONDS [ROUNDS]]   by default 5 seconds for each measurement, and the median of 3 rounds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
seconds=${1:-5}
rounds=${2:-3}
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

# meet KIND STEP : waits until both clusters have come to this step of this round.
meet() {
  touch "$results/$number-$2.$1.met"
  wait_for 'the other cluster' 120 test -e "$results/$number-$2.ordinary.met" -a -e "$results/$number-$2.strict.met"
}

# measure KIND OPERATION KEY CALLERS : over all but the first and last second of the load.
measure() {
  local client before used
  : >"$WORK/notes"
  meet "$1" "$2-$4"
  "$BIN/symbolon" bench "$2" --key "$3" --clients "$4" --seconds $((seconds + 2)) >"$WORK/report" 2>"$WORK/notes" &
  client=$!
  wait_for 'the load' 60 grep -q ' clients for ' "$WORK/notes"
  sleep 1
  before=$(ticks $client "${pids[@]}")
  sleep "$seconds"
  used=$(($(ticks $client "${pids[@]}") - before))
  wait $client
  # A tick is 10 ms, and the rate begins its line.
  awk -v used="$used" -v seconds="$seconds" '/ per second/ { printf "%.0f\n", used * 10000 / ($1 * seconds); exit }' \
    "$WORK/report" >>"$results/$2-$4.$1"
}

# round KIND BASE_PORT [ARGUMENTS OF symbolond dev...]
round() (
  make_work_directory
  start_nodes 3 --base-port "$2" "${@:3}"
  mapfile -t pids < <(node_pids)
  quietly key create release --threshold 2
  quietly key create data --purpose encrypt --post-quantum --threshold 2
  for callers in 1 64; do
    measure "$1" sign release $callers
    measure "$1" encrypt data $callers
    measure "$1" decrypt data $callers
  done
)

for ((number = 0; number < rounds; number++)); do
  base_port=$(free_base_port 7)
  round ordinary "$base_port" &
  round strict $((base_port + 40)) --strict
  wait $!
done
printf '%-12s%8s%14s%12s%8s\n' operation callers 'ordinary, us' 'strict, us' ratio
for callers in 1 64; do
  for operation in sign encrypt decrypt; do
    ordinary=$(median "$results/$operation-$callers.ordinary" 1)
    strict=$(median "$results/$operation-$callers.strict" 1)
    paste "$results/$operation-$callers".{strict,ordinary} | awk '{ printf "%.2f\n", $1 / $2 }' >"$results/ratios"
    printf '%-12s%8s%14s%12s%8s\n' $operation $callers "$ordinary" "$strict" "$(median "$results/ratios" 1)"
  done
done
