#!/usr/bin/env bash
# Whether throughput grows with the nodes: signing and decryption over many 2-of-3 keys on holders that the cluster picks, in clusters of 3, 6 and 9
# nodes. Every three nodes get the same number of agents and callers, and each agent asks another node first. All share this machine, so
# each process is held to the same part of a core, as if it had a small machine of its own. That takes root and control groups.
#
#   scripts/bench/nodes.sh [SECONDS [PERCENT [AGENTS]]]   by default 10 seconds for each measurement, 12 % of a core for each process,
#                                                         and one agent for three nodes; with two or three, the nodes set the rate
#
# The shares of nine nodes and their agents must fit into 90 % of the machine: on two cores, three agents need a PERCENT of 10 or less.
set -euo pipefail
# shellcheck source=scripts/bench/load.sh
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
seconds=${1:-10}
percent=${2:-12}
agents_per_three=${3:-1}
[[ $seconds =~ ^[1-9][0-9]*$ && $percent =~ ^[1-9][0-9]*$ && $agents_per_three == [123] ]] ||
  fail 'usage: scripts/bench/nodes.sh [SECONDS [PERCENT [AGENTS]]], with 1 to 3 agents'
(((9 + 3 * agents_per_three) * percent <= 90 * $(nproc))) || fail 'the shares of all processes leave no room on this machine: lower PERCENT'
CONNECTIONS=$((CONNECTIONS / agents_per_three))
choose_workloads sign-keys decrypt-keys
require wrk curl
PERIOD_US=20000

# Version 1 of control groups has a tree for each controller.
[[ -d /sys/fs/cgroup/cpu ]] && groups=/sys/fs/cgroup/cpu/symbolon-bench-$$ || groups=/sys/fs/cgroup/symbolon-bench-$$

# hold_back PID
hold_back() {
  local group=$groups-$1
  local quota_us=$((PERIOD_US * percent / 100))
  mkdir -p "$group" || fail "this script makes control groups: run it as root"
  if [[ -e $group/cpu.max ]]; then
    echo "$quota_us $PERIOD_US" >"$group/cpu.max"
  else
    echo "$PERIOD_US" >"$group/cpu.cfs_period_us"
    echo "$quota_us" >"$group/cpu.cfs_quota_us"
  fi
  echo "$1" >"$group/cgroup.procs"
}

# start_agents NODES : each with the same endpoints, from another one on.
start_agents() {
  local index at
  local -a endpoints order
  IFS=, read -ra endpoints <<<"$SYMBOLON_ENDPOINTS"
  for index in "${!agents[@]}"; do
    at=$((index * $1 / ${#agents[@]}))
    order=("${endpoints[@]:at}" "${endpoints[@]:0:at}")
    SYMBOLON_ENDPOINTS=$(IFS=, && echo "${order[*]}") start_front "${agents[index]}"
  done
}

# idle_use NODES : the part of its share that a node uses without any load.
idle_use() {
  local before
  local -a nodes
  mapfile -t nodes < <(node_pids)
  before=$(ticks "${nodes[@]}")
  sleep "$seconds"
  ratio $((100 * ($(ticks "${nodes[@]}") - before))) $(($1 * seconds * percent * $(getconf CLK_TCK)))
}

# load_all WORKLOAD SECONDS : puts all agents under load at once.
load_all() {
  local agent load
  local -a loads=()
  rm -f "$WORK"/*.results
  for agent in "${agents[@]}"; do
    cp "$WORK/calls.$1" "$WORK/$agent.$1"
    measure "$agent" "$1" "$2" &
    loads+=($!)
  done
  for load in "${loads[@]}"; do wait "$load"; done
}

# report NODES WORKLOAD : a process's use of its share is its time per call, times the rate of the agent that measured it.
report() {
  local rate
  rate=$(awk -v rate=$RATE '{ sum += $rate } END { print sum }' "$WORK"/*.results)
  [[ -e $first.$2 ]] || echo "$rate" >"$first.$2"
  printf '%-20s%6d%12.0f%8s' "${TITLES[$2]}" "$1" "$rate" "$(ratio "$rate" "$(<"$first.$2")")"
  awk -v idle="$idle" -v rate=$RATE -v agent=$FIRST_PROCESS -v share_us=$((percent * 10000)) '
    function use(column) { return $column * $rate / share_us }
    { agents += use(agent) }
    END {
      least = most = use(agent + 1)
      for (at = agent + 1; at <= NF; at++) {
        if (use(at) < least) least = use(at)
        if (use(at) > most) most = use(at)
      }
      printf "%20.2f%9.2f to %.2f%12s\n", agents / NR, least, most, idle
    }' "$WORK"/*.results
}

# measure_cluster NODES
measure_cluster() (
  start_cluster "$1"
  mapfile -t agents < <(seq -f 'agent%g' $(($1 / 3 * agents_per_three)))
  start_agents "$1"
  for workload in "${workloads[@]}"; do calls agent1 "$workload" >"$WORK/calls.$workload"; done
  idle=$(idle_use "$1")
  for process in "${pid[@]}" $(node_pids); do hold_back "$process"; done
  for workload in "${workloads[@]}"; do
    # Fills the caches.
    load_all "$workload" "$seconds"
    load_all "$workload" "$seconds"
    report "$1" "$workload"
  done
)

first=$(mktemp -d)/rate
trap 'rm -rf "${first%/*}"; rmdir "$groups"-* 2>/dev/null || true' EXIT
# So that the groups are empty first.
trap 'exit 143' TERM
printf '%-20s%6s%12s%8s%20s%17s%12s\n' '' nodes 'per second' growth 'share used: agents' nodes 'idle nodes'
for nodes in 3 6 9; do measure_cluster "$nodes"; done
