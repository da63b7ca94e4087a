#!/usr/bin/env bash
# What seats cost: processor time of the nodes and the client for each call, with a quantum threshold of 2 and of 1.
# Both clusters have five nodes on loopback and a 3-of-5 key.
#
#   scripts/bench/seats.sh [SECONDS [ROUNDS]]   by default 5 seconds for each measurement, and the median of 3 rounds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=scripts/bench/paired.sh
. "$(dirname "${BASH_SOURCE[0]}")/paired.sh"
BASELINE=one-key VARIANT=seats

round() (
  local quantum_threshold=1
  [[ $1 == one-key ]] || quantum_threshold=2
  make_work_directory
  start_nodes 5 --base-port "$2"
  mapfile -t pids < <(node_pids)
  quietly key create data --purpose encrypt --threshold 3 --quantum-threshold $quantum_threshold
  measure "$1" encrypt data 64
  measure "$1" decrypt data 64
)

compare 64 'encrypt decrypt'
