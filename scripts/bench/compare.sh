#!/usr/bin/env bash
# CPU time per call of two builds, as NEW divided by OLD, in the workloads of agent.sh. Each build runs an agent and three nodes. Both are
# under load at once and on one core, because the speed of a virtual core changes from second to second, and not with that of the next.
#
#   scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS [WORKLOAD...]]   directories; by default 8 rounds and all workloads
set -euo pipefail
# shellcheck source=scripts/bench/load.sh
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
rounds=${3:-8}
[[ $# -ge 2 && $rounds =~ ^([2-9]|[1-9][0-9]+)$ ]] || fail 'usage: scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS [WORKLOAD...]]'
choose_workloads "${@:4}"
require wrk curl
# Calls that are under way when a round ends cost time and are not counted, so a round must have thousands.
ROUND_SECONDS=8

# start_build SERVER PROGRAMS
start_build() {
  BIN=$2
  CLUSTER=$WORK/$1
  start_nodes 3 --base-port "$(free_base_port 3)"
  RESTARTED+=("$DEV")
  start_front "$1"
  prepare "$1"
}

# measure_both WORKLOAD
measure_both() {
  measure old "$1" "$ROUND_SECONDS" &
  measure new "$1" "$ROUND_SECONDS"
  wait $!
}

# The geometric mean of some ratios, and twice its standard error.
summarise() {
  awk '{ sum += log($1); squares += log($1) ^ 2 }
    END { mean = sum / NR; printf "%9.3f +-%.3f", exp(mean), 2 * exp(mean) * sqrt((squares / NR - mean ^ 2) / (NR - 1)) }'
}

# The first core that this script may use.
taskset --cpu-list --pid "$(awk '/^Cpus_allowed_list/ { print $2 + 0 }' /proc/$$/status)" $$ >/dev/null
make_work_directory
start_build old "$1"
start_build new "$2"
printf '%-32s%8s%8s%17s%17s%17s\n' "CPU per call, $rounds rounds" 'old us' 'new us' 'new / old' agent nodes
for workload in "${workloads[@]}"; do
  old=$WORK/old.$workload.results
  new=$WORK/new.$workload.results
  # Fills the caches.
  measure_both "$workload"
  rm "$old" "$new"
  for ((round = 0; round < rounds; round++)); do measure_both "$workload"; done
  # The columns become all processes, the agent and the nodes. Which node is the busiest differs between two clusters.
  for file in "$old" "$new"; do awk -v all=$CPU -v agent=$FIRST_PROCESS '{ print $all, $agent, $all - $agent }' "$file" >"$file.parts"; done
  printf '%-32s%8.0f%8.0f' "${TITLES[$workload]}" "$(median "$old" $CPU)" "$(median "$new" $CPU)"
  for column in 1 2 3; do ratios "$new.parts" $column "$old.parts" $column | summarise; done
  printf '\n'
done
