#!/usr/bin/env bash
# What Vault's policies cost: processor time of the agent and three nodes per call, with a token that has 10 of an owner's 1,000
# policies, against that owner's token from a file. wrk calls with each in turns. The target is a ratio below 1.1.
#
#   scripts/bench/delegation.sh [SECONDS [ROUNDS]]   by default 3 seconds for each measurement, and 10 rounds
#
# Exits with 77 if wrk or curl is missing.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
seconds=${1:-3} rounds=${2:-10}
[[ $seconds =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/delegation.sh [SECONDS [ROUNDS]]'
POLICIES=1000
# The token has the policies of the first teams, and its calls go to all of their secrets.
TEAMS=10
SECRETS=50
MESSAGES=500
declare -A TITLES=([secrets]="KV read, $SECRETS secrets" [sign]='sign, one key')

for tool in wrk curl; do
  command -v "$tool" >/dev/null && continue
  printf 'SKIPPED the benchmark of policies: %s is missing\n' "$tool" >&2
  exit 77
done

# policy TEAM : five rules, with every kind of pattern.
policy() {
  printf 'path \\"%s\\" { capabilities = [\\"%s\\"] }\\n' "secret/data/team$1/*" read "secret/data/team$1/private/*" deny \
    "secret/+/team$1/shared" list "transit/sign/team$1" update "transit/verify/team$1-*" update
}

# Each write takes a second, so many run at once.
store_policies() {
  local team
  for ((team = 0; team < POLICIES; team++)); do
    printf '{"policy": "%s"}' "$(policy "$team")" >"policy$team"
    printf 'next\nfail-with-body\nretry=5\nnoproxy=*\nheader="X-Vault-Token: %s"\njson=@policy%d\nurl=%s/v1/sys/policies/acl/team%d\n' \
      "$(<file.token)" "$team" "$VAULT" "$team"
  done | tail -n +2 >writes
  curl -q --no-progress-meter --fail-early --parallel --parallel-immediate --parallel-max 50 --config writes
  (($(vault_as file.token LIST sys/policies/acl | grep -o '"team[0-9]*"' | sort -u | wc -l) == POLICIES)) || fail 'policies are missing'
}

# measure WORKLOAD TOKEN : appends to WORKLOAD.TOKEN the microseconds per call of the agent, of the nodes, and of both.
measure() {
  local agent nodes
  agent=$(ticks "$AGENT") nodes=$(ticks "${NODES[@]}")
  TOKEN=$(<"$2.token") CALLS=$1 RESULTS=/dev/null wrk --threads 1 --connections 64 --duration "$seconds" --timeout 30 \
    --script "$ROOT/scripts/bench/agent.lua" "http://$VAULT" >notes 2>&1 || fail "$(<notes)"
  awk -v agent=$(($(ticks "$AGENT") - agent)) -v nodes=$(($(ticks "${NODES[@]}") - nodes)) -v hertz="$(getconf CLK_TCK)" \
    '/requests in/ { us = 1e6 / hertz / $1; print agent * us, nodes * us, (agent + nodes) * us }' notes >>"$1.$2"
}

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
NODES=("$(node_pid 1)" "$(node_pid 2)" "$(node_pid 3)")
quietly identity new --file owner
quietly client add owner --public-key owner.pub --role delegator,signer,secret-reader --key '*' --secret '*'
(umask 077 && openssl rand -hex 16 >file.token)
printf '[[client]]\nidentity = "owner"\ntoken_file = "file.token"\ndelegator = true\n' >agent.toml
start_agent --config agent.toml

quietly key create team0 --threshold 2
quietly key create secrets --purpose encrypt --threshold 2
for ((number = 0; number < SECRETS; number++)); do
  vault POST "secret/data/team$((number % TEAMS))/app$number" '{"data": {"password": "hunter2"}}' >/dev/null
  echo "secret/data/team$((number % TEAMS))/app$number"
done >secrets
for ((number = 0; number < MESSAGES; number++)); do
  printf 'transit/sign/team0 {"input":"%s"}\n' "$(printf '%032d' "$number" | base64)"
done >sign
store_policies
vault_as file.token POST auth/token/create "{\"policies\": [$(seq -f '"team%g"' -s, 0 $((TEAMS - 1)))], \"no_default_policy\": true}" |
  value client_token >delegated.token
if vault_as delegated.token GET secret/data/team0/private/app &>notes || ! grep -q "token's policies" notes; then
  fail "the policies do not decide: $(<notes)"
fi

printf '%-32s%-12s%10s%10s%10s\n' "median of $rounds x $seconds s" token 'agent us' 'nodes us' 'both us'
for workload in secrets sign; do
  # Fills the caches.
  for token in file delegated; do measure $workload $token && rm "$workload.$token"; done
  for ((round = 0; round < rounds; round++)); do
    # Each goes first in every other round, so that a drift favours neither.
    order=(file delegated file)
    for token in "${order[@]:round % 2:2}"; do measure $workload "$token"; done
  done
  for token in file delegated; do
    printf '%-32s%-12s%10.0f%10.0f%10.0f\n' "${TITLES[$workload]}" $token \
      "$(median $workload.$token 1)" "$(median $workload.$token 2)" "$(median $workload.$token 3)"
  done
  paste -d' ' $workload.file $workload.delegated | awk '{ print $4 / $1, $5 / $2, $6 / $3 }' | sort -g -k3 >ratios
  printf '%-44s%10.2f%10.2f%10.2f   from %.2f to %.2f\n' '  delegated / file, within a round' \
    "$(median ratios 1)" "$(median ratios 2)" "$(median ratios 3)" "$(sed -n '1s/.* //p' ratios)" "$(sed -n '$s/.* //p' ratios)"
done
