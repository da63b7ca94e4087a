#!/usr/bin/env bash
# Transit and KV under wrk: the agent in front of three nodes with 2-of-3 keys, against a Vault dev server with its file audit device.
# Both get the same calls over plain HTTP on loopback, in turns. So does the library, without HTTP. Prints the rates, and then the CPU
# time per call of each process.
#
#   scripts/bench/agent.sh [SECONDS [ROUNDS [WORKLOAD...]]]   by default 4 seconds for each measurement, 3 rounds and all workloads
#
# Exits with 77 if wrk, curl or Vault is missing. Debian has the first two, and `scripts/interop.sh --install` installs Vault.
set -euo pipefail
# shellcheck source=scripts/bench/load.sh
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
seconds=${1:-4}
rounds=${2:-3}
[[ $seconds =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/agent.sh [SECONDS [ROUNDS [WORKLOAD...]]]'
choose_workloads "${@:3}"
VAULT=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/interop/servers/bin/vault
require wrk curl "$VAULT"

start_vault() {
  local port=$(($(free_base_port 1) + 10))
  HOME=$WORK VAULT_DEV_ROOT_TOKEN_ID=$token \
    start vault "$port" "$VAULT" server -dev -dev-no-store-token -dev-listen-address "127.0.0.1:$port"
  post vault sys/mounts/transit '{"type": "transit"}'
  post vault sys/audit/file "{\"type\": \"file\", \"options\": {\"file_path\": \"$WORK/audit.log\"}}"
}

# empty_audit_log WORKLOAD : otherwise the kernel would write it back during the agent's turn.
empty_audit_log() {
  grep -qF "$(head -n 1 "$WORK/vault.$1" | cut -d' ' -f1)" "$WORK/audit.log" || fail "Vault did not audit $1"
  : >"$WORK/audit.log"
}

# of SERVER COLUMN : its median in $workload.
of() { median "$WORK/$1.$workload.results" "$2"; }
# against_vault COLUMN : the median of the agent's figure in $workload, divided by Vault's in the same round.
against_vault() { median <(ratios "$WORK/agent.$workload.results" "$1" "$WORK/vault.$workload.results" "$1") 1; }

print_rates() {
  printf '%-32s%10s%10s%8s%14s%14s%11s\n' "median of $rounds x $seconds s" 'agent/s' 'Vault/s' ratio 'agent p99 ms' 'Vault p99 ms' 'library/s'
  for workload in "${workloads[@]}"; do
    printf '%-32s%10.0f%10.0f%8.2f%14.1f%14.1f%11.0f\n' "${TITLES[$workload]}" "$(of agent $RATE)" "$(of vault $RATE)" \
      "$(against_vault $RATE)" "$(of agent $P99)" "$(of vault $P99)" "$(of library $RATE)"
  done
}

print_costs() {
  local column
  printf '\n%-32s%8s%8s%8s%8s%8s%8s%17s%8s%14s\n' 'CPU per call, us' Vault agent node1 node2 node3 all 'busiest / Vault' idle 'with Vault'
  for workload in "${workloads[@]}"; do
    printf '%-32s%8.0f' "${TITLES[$workload]}" "$(of vault $CPU)"
    for column in $(seq $FIRST_PROCESS $((FIRST_PROCESS + 3))) $CPU; do
      printf '%8.0f' "$(of agent "$column")"
    done
    printf '%17.2f%8.2f%14.2f\n' "$(against_vault $BUSIEST)" "$(of agent $IDLE)" "$(of vault $IDLE)"
  done
}

start_cluster 3
start_front agent
start_vault
servers=(agent vault)
for server in "${servers[@]}"; do prepare "$server"; done
for ((round = 0; round < rounds; round++)); do
  for workload in "${workloads[@]}"; do
    for server in "${servers[@]}"; do
      measure "$server" "$workload" "$seconds"
      [[ $server != vault ]] || empty_audit_log "$workload"
    done
    "$BIN/callers" "$workload" "$CALLS" "$KEYS" "$(connections_of "$workload")" "$seconds" >>"$WORK/library.$workload.results"
  done
  servers=("${servers[1]}" "${servers[0]}")
done
print_rates
print_costs
awk '/^VmHWM/ { printf "\npeak resident memory of the agent: %.0f MB\n", $2 * 1024 / 1e6 }' "/proc/${pid[agent]}/status"
"$VAULT" version
