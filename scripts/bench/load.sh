# Transit and KV workloads under wrk, and the CPU time that they cost. To be sourced.
# shellcheck shell=bash

# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
export LC_ALL=C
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
  [secret-writes]="KV write, $CALLS secrets"
  [decrypt-alone]='decrypt, one caller'
  [decrypt-hybrid]='the same contexts, post-quantum'
)
# The default. `secret-writes` grows the store, which would change the others' cost.
WORKLOADS=(sign sign-keys decrypt decrypt-contexts decrypt-hybrid datakey-contexts decrypt-keys secrets decrypt-alone)
# The columns of a line of results. CPU times are in microseconds per call, and those of the single processes follow.
# shellcheck disable=SC2034 # For the scripts that source this one.
RATE=1 P99=3 IDLE=4 CPU=5 BUSIEST=6 FIRST_PROCESS=7
# By the name of a server: its address, its own process, and all processes that work for it.
declare -A url pid processes
token=$(openssl rand -hex 32)
mapfile -t messages < <(for ((number = 0; number < CALLS; number++)); do printf '%032d' "$number" | base64; done)

# require PROGRAM... : exits with 77 if one is missing.
require() {
  local tool
  for tool; do
    command -v "$tool" >/dev/null && continue
    printf 'SKIPPED: %s is missing (see %s)\n' "$tool" "$0" >&2
    exit 77
  done
}

# choose_workloads [WORKLOAD...] : sets `workloads`, by default to all.
choose_workloads() {
  local workload
  workloads=("$@")
  (($#)) || workloads=("${WORKLOADS[@]}")
  for workload in "${workloads[@]}"; do [[ -v TITLES[$workload] ]] || fail "the workloads are: ${!TITLES[*]}"; done
}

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
  pid[$1]=$! processes[$1]=$! url[$1]=http://127.0.0.1:$2
  wait_for "$1 to answer" 60 is_ready "$1"
}

# start_front SERVER : an agent in front of the cluster that was started last.
start_front() {
  local port=$(($(free_base_port 1) + 10))
  printf '[new_keys]\nthreshold = 2\nholders = 3\n' >"$WORK/agent.toml"
  (umask 077 && echo "$token" >"$WORK/token")
  start "$1" "$port" "$BIN/symbolon-agent" --vault "127.0.0.1:$port" --token-file "$WORK/token" --config "$WORK/agent.toml"
  processes[$1]+=" $(node_pids | paste -sd ' ')"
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
    [[ $1 == vault || $name != hybrid* ]] || symbolon key rotate "$name" --post-quantum &>/dev/null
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

secret_writes() {
  local number
  post "$1" secret/data/written '{"data": {"password": "the first write creates the key"}}'
  for number in "${!messages[@]}"; do echo "secret/data/written$number {\"data\":{\"password\":\"${messages[number]}\"}}"; done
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
    secret-writes) secret_writes "$1" ;;
  esac
}

# prepare SERVER : creates what the chosen workloads need.
prepare() {
  local workload
  for workload in "${workloads[@]}"; do calls "$1" "$workload" >"$WORK/$1.$workload"; done
}

connections_of() { if [[ $1 == *-alone ]]; then echo 1; else echo "$CONNECTIONS"; fi; }

# The ticks of all cores so far, the idle ones among them, and then those of each process of a server.
read_clocks() {
  local process
  awk '$1 == "cpu" { for (at = 2; at <= 9; at++) all += $at; printf "%.0f %.0f", all, $5 + $6 }' /proc/stat
  for process in ${processes[$1]}; do printf ' %s' "$(ticks "$process")"; done
}

# measure SERVER WORKLOAD SECONDS : appends a line to $WORK/SERVER.WORKLOAD.results.
measure() {
  local out=$WORK/$1.$2 before process
  : >"$out.rates"
  before=$(read_clocks "$1")
  env TOKEN="$token" CALLS="$out" RESULTS="$out.rates" \
    wrk --threads 1 --connections "$(connections_of "$2")" --duration "$3" --timeout 30 --script "$ROOT/scripts/bench/agent.lua" \
    "${url[$1]}" >"$out.notes" 2>&1 || fail "$1, $2: $(cat "$out.notes" && tail -n 5 "$WORK/$1.log")"
  for process in ${processes[$1]}; do alive "$process" || fail "$1, $2: process $process has ended"; done
  awk -v before="$before" -v after="$(read_clocks "$1")" -v rates="$(<"$out.rates")" -v hertz="$(getconf CLK_TCK)" '/requests in/ {
    split(before, old)
    clocks = split(after, new)
    for (at = 3; at <= clocks; at++) {
      us = (new[at] - old[at]) * 1e6 / hertz / $1
      all += us
      each = each " " us
      if (us > busiest) busiest = us
    }
    print rates, (new[2] - old[2]) / (new[1] - old[1]), all, busiest each
  }' "$out.notes" >>"$out.results"
}

# ratios RESULTS COLUMN OTHER-RESULTS OTHER-COLUMN : the first divided by the other, for each round.
ratios() { paste -d' ' <(cut -d' ' -f"$2" "$1") <(cut -d' ' -f"$4" "$3") | awk '{ print $1 / $2 }'; }
