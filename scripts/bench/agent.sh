#!/usr/bin/env bash
# Transit and KV under wrk: the agent in front of three nodes with 2-of-3 keys, against a Vault dev server with its file audit device.
# Both get the same calls over plain HTTP on loopback, in turns. So does the library, without HTTP.
#
#   scripts/bench/agent.sh [SECONDS [ROUNDS [WORKLOAD...]]]   by default 4 seconds for each measurement, 3 rounds and all workloads
#
# Exits with 77 if wrk, curl or Vault is missing. Debian has the first two, and `scripts/interop.sh --install` installs Vault.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
seconds=${1:-4} rounds=${2:-3} workloads=("${@:3}")
[[ $seconds =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/agent.sh [SECONDS [ROUNDS [WORKLOAD...]]]'
CONNECTIONS=64
# The distinct calls of a workload, and the keys or secrets over which some spread them.
CALLS=500
KEYS=50
declare -A TITLES=(
  [sign]='sign, one key'
  [sign-keys]="sign, $KEYS keys"
  [decrypt]='decrypt, one key'
  [decrypt-contexts]='decrypt, a context per call'
  [datakey-contexts]='data key, a context per call'
  [decrypt-keys]="decrypt, $KEYS keys"
  [secrets]="KV read, $KEYS secrets"
  [decrypt-alone]='decrypt, one caller'
  [decrypt-hybrid]='the same contexts, post-quantum'
)
((${#workloads[@]})) || workloads=(sign sign-keys decrypt decrypt-contexts decrypt-hybrid datakey-contexts decrypt-keys secrets decrypt-alone)
for workload in "${workloads[@]}"; do [[ -v TITLES[$workload] ]] || fail "the workloads are: ${!TITLES[*]}"; done
VAULT=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/interop/servers/bin/vault
declare -A url pid

for tool in wrk curl "$VAULT"; do
  command -v "$tool" >/dev/null && continue
  printf 'SKIPPED the comparison with Vault: %s is missing (see scripts/bench/agent.sh)\n' "$tool" >&2
  exit 77
done

# call SERVER PATH [CURL-ARGUMENTS] : prints the answer.
call() { curl -qsS --noproxy '*' --fail-with-body --max-time 60 -H @<(echo "X-Vault-Token: $token") "${url[$1]}/v1/$2" "${@:3}"; }
# post SERVER PATH BODY : leaves the answer in $WORK/answer.
post() { call "$1" "$2" -d @- <<<"$3" >"$WORK/answer" || fail "$1, $2: $(<"$WORK/answer")"; }

is_ready() {
  alive "${pid[$1]}" || fail "$1 ended: $(tail -n 15 "$WORK/$1.log")"
  call "$1" auth/token/lookup-self &>/dev/null
}

# start SERVER PORT COMMAND...
start() {
  "${@:3}" >/dev/null 2>"$WORK/$1.log" </dev/null &
  RESTARTED+=($!)
  pid[$1]=$! url[$1]=http://127.0.0.1:$2
  wait_for "$1 to answer" 60 is_ready "$1"
}

start_agent() {
  local port=$(($(free_base_port 1) + 10))
  printf '[new_keys]\nthreshold = 2\nholders = 3\n' >"$WORK/agent.toml"
  (umask 077 && echo "$token" >"$WORK/token")
  start agent "$port" "$BIN/symbolon-agent" --vault "127.0.0.1:$port" --token-file "$WORK/token" --config "$WORK/agent.toml"
}

start_vault() {
  local port=$(($(free_base_port 1) + 10))
  HOME=$WORK VAULT_DEV_ROOT_TOKEN_ID=$token \
    start vault "$port" "$VAULT" server -dev -dev-no-store-token -dev-listen-address "127.0.0.1:$port"
  post vault sys/mounts/transit '{"type": "transit"}'
  post vault sys/audit/file "{\"type\": \"file\", \"options\": {\"file_path\": \"$WORK/audit.log\"}}"
}

# signatures SERVER KEYS
signatures() {
  local key number
  for ((key = 0; key < $2; key++)); do post "$1" "transit/keys/sign$key" '{"type": "ed25519"}'; done
  for ((number = 0; number < CALLS; number++)); do echo "transit/sign/sign$((number % $2)) {\"input\":\"${messages[number]}\"}"; done
}

# decryptions SERVER KEYS [derived|hybrid] : with such a key, each ciphertext has a context of its own. The agent's hybrid key is post-quantum.
decryptions() {
  local key name number inputs contexts ciphertexts
  for ((key = 0; key < $2; key++)); do
    name=${3:-decrypt}$key inputs=() contexts=()
    post "$1" "transit/keys/$name" "{\"type\": \"aes256-gcm96\"${3:+, \"derived\": true}}"
    [[ $1/$name != agent/hybrid* ]] || symbolon key rotate "$name" --post-quantum &>/dev/null
    for ((number = key; number < CALLS; number += $2)); do
      contexts+=("${3:+,\"context\":\"${messages[number]}\"}")
      inputs+=("{\"plaintext\":\"${messages[number]}\"${contexts[-1]}}")
    done
    post "$1" "transit/encrypt/$name" "{\"batch_input\": [$(IFS=, && echo "${inputs[*]}")]}"
    mapfile -t ciphertexts < <(grep -o '"ciphertext":"[^"]*"' "$WORK/answer")
    post "$1" "transit/decrypt/$name" "{${ciphertexts[0]}${contexts[0]}}"
    grep -qF "${messages[key]}" "$WORK/answer" || fail "$1 does not decrypt what it encrypted"
    for number in "${!ciphertexts[@]}"; do echo "$number transit/decrypt/$name {${ciphertexts[number]}${contexts[number]}}"; done
  done | sort --stable --numeric-sort --key 1,1 | cut -d' ' -f2-
}

data_keys() {
  post "$1" transit/keys/derived0 '{"type": "aes256-gcm96", "derived": true}'
  printf 'transit/datakey/plaintext/derived0 {"context":"%s"}\n' "${messages[@]}"
}

secret_reads() {
  local number
  for ((number = 0; number < KEYS; number++)); do
    post "$1" "secret/data/app$number" "{\"data\": {\"password\": \"${messages[number]}\"}}"
    echo "secret/data/app$number"
  done
}

# calls SERVER WORKLOAD : creates what the workload needs, and prints its calls for agent.lua.
calls() {
  case $2 in
    sign) signatures "$1" 1 ;;
    sign-keys) signatures "$1" "$KEYS" ;;
    decrypt | decrypt-alone) decryptions "$1" 1 ;;
    decrypt-contexts) decryptions "$1" 1 derived ;;
    decrypt-hybrid) decryptions "$1" 1 hybrid ;;
    decrypt-keys) decryptions "$1" "$KEYS" ;;
    datakey-contexts) data_keys "$1" ;;
    secrets) secret_reads "$1" ;;
  esac
}

# measure SERVER WORKLOAD : appends requests per second, p50 and p99 to its results.
measure() {
  local connections=$CONNECTIONS
  [[ $2 != *-alone ]] || connections=1
  if [[ $1 == library ]]; then
    "$BIN/callers" "$2" "$CALLS" "$KEYS" "$connections" "$seconds" >>"$WORK/$1.$2.results"
    return
  fi
  env TOKEN="$token" CALLS="$WORK/$1.$2" RESULTS="$WORK/$1.$2.results" \
    wrk --threads 1 --connections "$connections" --duration "$seconds" --timeout 30 --script "$ROOT/scripts/bench/agent.lua" \
    "${url[$1]}" >"$WORK/notes" 2>&1 || fail "$1, $2: $(cat "$WORK/notes" && tail -n 5 "$WORK/$1.log")"
  if [[ $1 == vault ]]; then
    grep -qF "$(head -n 1 "$WORK/$1.$2" | cut -d' ' -f1)" "$WORK/audit.log" || fail "Vault did not audit $2"
    # Otherwise the kernel would write it back during the agent's turn.
    : >"$WORK/audit.log"
  fi
}

print_results() {
  local workload agent vault
  printf '%-32s%10s%10s%8s%14s%14s%11s\n' "median of $rounds x $seconds s" 'agent/s' 'Vault/s' ratio 'agent p99 ms' 'Vault p99 ms' 'library/s'
  for workload in "${workloads[@]}"; do
    agent=$WORK/agent.$workload.results vault=$WORK/vault.$workload.results
    paste -d' ' "$agent" "$vault" | awk '{ print $1 / $4 }' >"$WORK/ratios"
    printf '%-32s%10.0f%10.0f%8.2f%14.1f%14.1f%11.0f\n' "${TITLES[$workload]}" "$(median "$agent" 1)" "$(median "$vault" 1)" \
      "$(median "$WORK/ratios" 1)" "$(median "$agent" 3)" "$(median "$vault" 3)" "$(median "$WORK/library.$workload.results" 1)"
  done
  awk '/^VmHWM/ { printf "peak resident memory of the agent: %.0f MB\n", $2 * 1024 / 1e6 }' "/proc/${pid[agent]}/status"
  "$VAULT" version
}

export LC_ALL=C
token=$(openssl rand -hex 32)
mapfile -t messages < <(for ((number = 0; number < CALLS; number++)); do printf '%032d' "$number" | base64; done)
start_cluster 3
start_agent
start_vault
servers=(agent vault)
for workload in "${workloads[@]}"; do
  for server in "${servers[@]}"; do calls "$server" "$workload" >"$WORK/$server.$workload"; done
done
for ((round = 0; round < rounds; round++)); do
  for workload in "${workloads[@]}"; do
    for server in "${servers[@]}" library; do measure "$server" "$workload"; done
  done
  servers=("${servers[1]}" "${servers[0]}")
done
print_results
