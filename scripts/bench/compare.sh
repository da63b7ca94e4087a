#!/usr/bin/env bash
# CPU time per call of two builds, as NEW divided by OLD, in the workloads of agent.sh. Each build runs an agent and three nodes. Both are
# under load at once and on one core, because the speed of a virtual core changes from second to second, and not with that of the next.
# Each round has new clusters, because two of one build differ by some percent, for example in which node coordinates.
#
#   scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS [WORKLOAD...]]   directories; by default 8 rounds and the workloads of agent.sh
set -euo pipefail
# shellcheck source=scripts/bench/load.sh
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
rounds=${3:-8}
[[ $# -ge 2 && $rounds =~ ^([2-9]|[1-9][0-9]+)$ ]] || fail 'usage: scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS [WORKLOAD...]]'
choose_workloads "${@:4}"
require wrk curl
# Calls that are under way when a round ends cost time and are not counted, so a round must have thousands.
ROUND_SECONDS=8
WARM_UP_SECONDS=3

# start_build SERVER PROGRAMS
start_build() {
  BIN=$2
  CLUSTER=$WORK/$1
  start_nodes 3 --base-port "$(free_base_port 3)"
  RESTARTED+=("$DEV")
  start_front "$1"
  prepare "$1"
}

# measure_both WORKLOAD SECONDS
measure_both() {
  measure "${order[0]}" "$@" &
  measure "${order[1]}" "$@"
  wait $!
}

# run_round DIRECTORY : appends a line to each of its files of results.
run_round() {
  make_work_directory
  for server in "${order[@]}"; do start_build "$server" "${programs[$server]}"; done
  for workload in "${workloads[@]}"; do
    measure_both "$workload" "$WARM_UP_SECONDS"
    measure_both "$workload" "$ROUND_SECONDS"
    for server in old new; do tail -n 1 "$WORK/$server.$workload.results" >>"$1/$server.$workload.results"; done
  done
}

# The geometric mean of some ratios, and twice its standard error.
summarise() {
  awk '{ sum += log($1); squares += log($1) ^ 2 }
    END { mean = sum / NR; printf "%9.3f +-%.3f", exp(mean), 2 * exp(mean) * sqrt((squares / NR - mean ^ 2) / (NR - 1)) }'
}

# The first core that this script may use.
taskset --cpu-list --pid "$(awk '/^Cpus_allowed_list/ { print $2 + 0 }' /proc/$$/status)" $$ >/dev/null
make_work_directory
declare -A programs=([old]=$1 [new]=$2)
order=(old new)
for ((round = 0; round < rounds; round++)); do
  # In the background, so that a signal to this script ends the round at once.
  run_round "$WORK" &
  RESTARTED=($!)
  wait $!
  RESTARTED=()
  order=("${order[1]}" "${order[0]}")
done
printf '%-32s%8s%8s%17s%17s%17s\n' "CPU per call, $rounds rounds" 'old us' 'new us' 'new / old' agent nodes
for workload in "${workloads[@]}"; do
  old=$WORK/old.$workload.results
  new=$WORK/new.$workload.results
  # The columns become all processes, the agent and the nodes. Which node is the busiest differs between two clusters.
  for file in "$old" "$new"; do awk -v all=$CPU -v agent=$FIRST_PROCESS '{ print $all, $agent, $all - $agent }' "$file" >"$file.parts"; done
  printf '%-32s%8.0f%8.0f' "${TITLES[$workload]}" "$(median "$old" $CPU)" "$(median "$new" $CPU)"
  for column in 1 2 3; do ratios "$new.parts" $column "$old.parts" $column | summarise; done
  printf '\n'
done
