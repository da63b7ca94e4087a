#!/usr/bin/env bash
# What strictness costs: processor time of the nodes and the client for each call, in a strict cluster and in one that is not.
# Both have three nodes on loopback and 2-of-3 keys.
#
#   scripts/bench/strict.sh [SECONDS [ROUNDS]]   by default 5 seconds for each measurement, and the median of 3 rounds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=scripts/bench/paired.sh
. "$(dirname "${BASH_SOURCE[0]}")/paired.sh"
BASELINE=ordinary VARIANT=strict

round() (
  local -a flags=()
  [[ $1 == ordinary ]] || flags=(--strict)
  make_work_directory
  start_nodes 3 --base-port "$2" "${flags[@]}"
  mapfile -t pids < <(node_pids)
  quietly key create release --threshold 2
  quietly key create data --purpose encrypt --post-quantum --threshold 2
  for callers in 1 64; do
    measure "$1" sign release $callers
    measure "$1" encrypt data $callers
    measure "$1" decrypt data $callers
  done
)

compare '1 64' 'sign encrypt decrypt'
