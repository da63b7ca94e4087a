#!/usr/bin/env bash
# What sessions cost other clients. wrk calls Transit's sign with a token from a file, in turns: on a cluster without sessions, on
# one that has at least SESSIONS, and on that one during 50 logins a second. Each has three nodes, a 2-of-3 key and one agent.
#
#   scripts/bench/sessions.sh [SESSIONS] [SECONDS] [ROUNDS]   by default 10,000 sessions, and 5 rounds of 5 seconds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
sessions=${1:-10000} seconds=${2:-5} rounds=${3:-5}
[[ $sessions$seconds$rounds =~ ^[0-9]+$ ]] || fail 'usage: scripts/bench/sessions.sh [SESSIONS] [SECONDS] [ROUNDS]'
command -v wrk >/dev/null || fail 'wrk is missing'
CALLERS=10

# log_in COUNT RATE : so many logins in all, at so many a second. Appends their answers to `tokens.N`.
log_in() {
  local caller callers=()
  for ((caller = 0; caller < CALLERS; caller++)); do
    curl -qsS --noproxy '*' --fail --retry 5 --rate "$(($2 * 60 / CALLERS))/m" --json "@login.$caller" \
      "http://$VAULT/v1/auth/approle/login?[1-$(($1 / CALLERS))]" >>"tokens.$caller" &
    callers+=($!)
    # Spreads the logins evenly: bursts would share requests more easily.
    sleep "$((1000 / $2))e-3"
  done
  for caller in "${callers[@]}"; do wait "$caller"; done
}

# measure NAME [DIRECTORY] : appends requests per second, p50 and p99 of the cluster in that directory to that file.
measure() {
  TOKEN=$(<"${2:-.}/kms/token") CALLS=calls RESULTS=$1 wrk --threads 1 --connections 64 --duration "$seconds" --timeout 30 \
    --script "$ROOT/scripts/bench/agent.lua" "http://$(<"${2:-.}/address")" >notes 2>&1 || fail "$(<notes)"
}

# Starts a cluster and its agent, and enters their directory.
set_up() {
  BASE_PORT=$(free_base_port 3)
  start_cluster 3
  cd "$WORK"
  start_agent --broker
  quietly key create release --threshold 2
  echo "$VAULT" >address
}

# Runs the cluster without sessions until it is terminated. `control` links to its directory.
run_control() {
  local link=$PWD/control
  DEV='' RESTARTED=()
  set_up
  trap 'exit 0' TERM
  ln -s "$WORK" "$link"
  wait
}

export LC_ALL=C
set_up
run_control &
RESTARTED+=($!)
wait_for "the cluster without sessions" 90 test -L control
quietly login-role add hosts --method approle --broker admin --grant signer=release
for ((caller = 0; caller < CALLERS; caller++)); do
  printf '{"role_id": "hosts", "secret_id": "%s"}' "$(symbolon login-role secret-id hosts "host$caller" --out -)" >"login.$caller"
done
for ((message = 0; message < 1024; message++)); do
  printf 'transit/sign/release {"input":"%s"}\n' "$(printf '%032d' "$message" | base64)"
done >calls

log_in "$sessions" 95
# Each session signs once, which fills the caches of the agent and the holders.
grep -oh 'sym\.[^"]*' tokens.* | sed "s|.*|next\nfail\nnoproxy=*\nheader=\"X-Vault-Token: &\"\njson={\"input\":\"\"}\nurl=$VAULT/v1/transit/sign/release|" |
  tail -n +2 >uses
started=$EPOCHREALTIME
curl -q --no-progress-meter --fail-early --parallel --parallel-max 16 --config uses >signatures
first_uses=$(awk -v n="$sessions" -v from="$started" -v to="$EPOCHREALTIME" 'BEGIN { print n / (to - from) }')
for ((round = 0; round < rounds; round++)); do
  measure none control
  measure idle
  started=$EPOCHREALTIME
  (log_in $((50 * seconds)) 50 && awk -v n=$((50 * seconds)) -v from="$started" -v to="$EPOCHREALTIME" 'BEGIN { print n / (to - from) }' >>rates) &
  logins=$!
  measure busy
  wait $logins
done

printf '%-44s%11s%10s%10s\n' "sign, median of $rounds x $seconds s" 'per second' 'p50 ms' 'p99 ms'
for row in 'none no sessions' "idle $sessions sessions" "busy and $(printf %.0f "$(median rates 1)") logins a second"; do
  printf '%-44s%11.0f%10.1f%10.1f\n' "${row#* }" "$(median "${row%% *}" 1)" "$(median "${row%% *}" 2)" "$(median "${row%% *}" 3)"
done
paste -d' ' none idle busy | awk '{ print $4 / $1, $7 / $1 }' >ratios
printf '%-44s%11.2f\n' 'with sessions / without, within a round' "$(median ratios 1)" 'with logins too / without' "$(median ratios 2)"
printf '%-44s%11.0f\n' 'first uses of sessions' "$first_uses"
awk '/^VmHWM/ { printf "%-44s%11.0f MB\n", "peak resident memory of the agent", $2 * 1024 / 1e6 }' "/proc/$AGENT/status"
