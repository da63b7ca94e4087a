#!/usr/bin/env bash
# What a KV list costs: processor time of the agent and three nodes per call, for a folder of ten subfolders that hold few
# secrets and for one whose subfolders hold many. Both are listed in turns. The target is a ratio below 2.
#
#   scripts/bench/folders.sh [FEW MANY [CALLS [ROUNDS]]]   by default 1,000 and 100,000 secrets, and 6 rounds of 1,000 calls
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
declare -A SECRETS=([few]=${1:-1000} [many]=${2:-100000})
calls=${3:-1000} rounds=${4:-6}
for number in "${SECRETS[@]}" "$calls" "$rounds"; do
  [[ $number =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/folders.sh [FEW MANY [CALLS [ROUNDS]]]'
done

# measure FOLDER : appends to the file FOLDER the microseconds per call.
measure() {
  local before
  before=$(ticks "${PROCESSES[@]}")
  curl -qsS --fail-early --fail --noproxy '*' --header @header --request LIST "http://$VAULT/v1/secret/metadata/$1#[1-$calls]" >lists
  echo $((($(ticks "${PROCESSES[@]}") - before) * 1000000 / $(getconf CLK_TCK) / calls)) >>"$1"
  (($(grep -o '"team[0-9]/"' lists | wc -l) == 10 * calls)) || fail "a list of $1 lacks some of its ten subfolders"
}

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
quietly secret put template <<<hunter2
# Every node must have applied the write.
for node in 1 2 3; do SYMBOLON_ENDPOINTS=$(cut -d, -f "$node" <<<"$SYMBOLON_ENDPOINTS") quietly secret list; done
for node in 1 2 3; do kill_node "$node" TERM; done
for folder in few many; do "$BIN/seed-secrets" "$CLUSTER" template $folder "${SECRETS[$folder]}"; done
for node in 1 2 3; do start_node "$node"; done
wait_for 'the nodes' 120 reachable_with_leader 3
start_agent
(umask 077 && echo "X-Vault-Token: $(<kms/token)" >header)
mapfile -t PROCESSES < <(node_pids && echo "$AGENT")

# Fills the caches.
for folder in few many; do measure $folder && rm $folder; done
for ((round = 0; round < rounds; round++)); do
  # Each goes first in every other round, so that a drift favours neither.
  order=(few many few)
  for folder in "${order[@]:round % 2:2}"; do measure "$folder"; done
done
for folder in few many; do printf '%-44s%8.0f us\n' "ten entries over ${SECRETS[$folder]} secrets" "$(median $folder 1)"; done
paste -d' ' few many | awk '{ print $2 / $1 }' | sort -g >ratios
printf '%-44s%8.2f    from %.2f to %.2f\n' '  many / few, within a round' "$(median ratios 1)" "$(head -n 1 ratios)" "$(tail -n 1 ratios)"
