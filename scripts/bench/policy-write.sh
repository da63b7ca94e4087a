#!/usr/bin/env bash
# What a write of one of Vault's policies costs the callers that follow it: the agent's processor time for 16 simultaneous
# calls with a token of 2,000 rules in ten policies.
#
#   scripts/bench/policy-write.sh [ROUNDS]   by default 10
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
rounds=${1:-10}
[[ $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/policy-write.sh [ROUNDS]'
CALLERS=16

# write NAME VERSION : a policy of 200 rules.
write() {
  local rules
  rules=$(seq -f "path \\\"secret/data/$1/$2/%g/*\\\" { capabilities = [\\\"read\\\"] }" -s ' ' 200)
  vault_as file.token PUT "sys/policies/acl/$1" "{\"policy\": \"$rules\"}" >/dev/null
}

call_at_once() {
  curl -q --no-progress-meter --fail --fail-early --noproxy '*' --parallel --parallel-immediate --json '{"input": "YQ=="}' \
    --header "X-Vault-Token: $(<delegated.token)" "http://$VAULT/v1/sys/tools/hash?caller=[1-$CALLERS]" >/dev/null
}

# measure TITLE [POLICY] : writes the policy before each round. The write itself is not counted.
measure() {
  local round before sum=0
  for ((round = 1; round <= rounds; round++)); do
    if [[ -n ${2:-} ]]; then write "$2" "$round"; else sleep 1; fi
    before=$(ticks "$AGENT")
    call_at_once
    sum=$((sum + $(ticks "$AGENT") - before))
  done
  awk -v title="$1" -v ms=$((1000 * sum / $(getconf CLK_TCK))) -v calls=$((rounds * CALLERS)) \
    'BEGIN { printf "%-40s%6.1f ms per call\n", title, ms / calls }'
}

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
quietly identity new --file owner
quietly client add owner --public-key owner.pub --role delegator,secret-reader --secret '*'
(umask 077 && openssl rand -hex 16 >file.token)
printf '[[client]]\nidentity = "owner"\ntoken_file = "file.token"\ndelegator = true\n' >agent.toml
start_agent --config agent.toml

for team in {0..9}; do write "team$team" 0; done
vault_as file.token POST auth/token/create "{\"policies\": [$(seq -f '"team%g"' -s, 0 9)]}" | value client_token >delegated.token
call_at_once
measure 'without a write'
measure 'after a write of another policy' other
measure 'after a write of one of its policies' team0
