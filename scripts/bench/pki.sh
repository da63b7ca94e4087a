#!/usr/bin/env bash
# Certificates under wrk: the agent's `pki/sign` against its `transit/sign` with the same type of 2-of-3 key, in turns. The target is
# a ratio of 0.6.
#
#   scripts/bench/pki.sh [SECONDS [ROUNDS]]   by default 4 seconds for each measurement, and 3 rounds
#
# Exits with 77 if wrk or curl is missing.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
seconds=${1:-4} rounds=${2:-3}
[[ $seconds =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/pki.sh [SECONDS [ROUNDS]]'
# The distinct calls of a workload.
CALLS=100
TYPES=(ed25519 ecdsa-p256)
declare -A CA_TYPES=([ed25519]=ed25519 [ecdsa-p256]=ec)
# Type and callers. With 8 for ECDSA and 256 for Ed25519, more would only wait.
WORKLOADS=(ecdsa-p256:8 ed25519:8 ed25519:64 ed25519:256)

for tool in wrk curl; do
  command -v "$tool" >/dev/null && continue
  printf 'SKIPPED the benchmark of certificates: %s is missing\n' "$tool" >&2
  exit 77
done

# post PATH BODY
post() {
  curl -qsS --noproxy '*' --fail-with-body --max-time 120 -H @<(echo "X-Vault-Token: $(<kms/token)") "http://$VAULT/v1/$1" -d "$2" \
    >answer || fail "$1: $(<answer)"
}

# Prints the bodies of `pki/sign`. Each request is for a P-256 key, whose signature the agent checks.
requests() {
  local number csr
  openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out leaf.key
  for ((number = 0; number < CALLS; number++)); do
    csr=$(openssl req -new -key leaf.key -subj "/CN=host$number.example.org")
    printf '{"csr":"%s"}\n' "${csr//$'\n'/\\n}"
  done
}

# prepare TYPE : creates the two keys, writes their calls for agent.lua, and makes the first of each.
prepare() {
  local number engine path body
  post "transit/keys/$1" "{\"type\": \"$1\"}"
  post "sys/mounts/pki-$1" '{"type": "pki"}'
  post "pki-$1/root/generate/internal" "{\"common_name\": \"Root\", \"key_type\": \"${CA_TYPES[$1]}\"}"
  post "pki-$1/roles/web" '{"allowed_domains": "example.org", "allow_subdomains": true, "key_type": "ec", "ttl": "1h",
    "no_store": true}'
  for ((number = 0; number < CALLS; number++)); do
    echo "transit/sign/$1 {\"input\":\"$(printf '%032d' "$number" | base64)\"}"
  done >"transit.$1"
  sed "s|^|pki-$1/sign/web |" bodies >"pki.$1"
  for engine in transit pki; do
    read -r path body <"$engine.$1"
    post "$path" "$body"
  done
}

is_paired() { (($(cat "$CLUSTER"/node*/log | grep -c 'finished a pairwise set-up') >= 6)); }

# measure ENGINE WORKLOAD : appends requests per second, p50 and p99 to its results.
measure() {
  env TOKEN="$(<kms/token)" CALLS="$1.${2%:*}" RESULTS="$1.$2.results" \
    wrk --threads 1 --connections "${2#*:}" --duration "$seconds" --timeout 30 --script "$ROOT/scripts/bench/agent.lua" \
    "http://$VAULT" >notes 2>&1 || fail "$1, $2: $(<notes)"
}

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
"$BIN/symbolon-agent" --init kms &>/dev/null
start_agent
requests >bodies
for type in "${TYPES[@]}"; do prepare "$type"; done
wait_for 'all three set-ups of ECDSA' 120 is_paired

engines=(pki transit)
for ((round = 0; round < rounds; round++)); do
  for workload in "${WORKLOADS[@]}"; do
    for engine in "${engines[@]}"; do measure "$engine" "$workload"; done
  done
  engines=("${engines[1]}" "${engines[0]}")
done

printf '%-24s%16s%14s%8s%12s%16s\n' "median of $rounds x $seconds s" 'certificates/s' 'signatures/s' ratio 'PKI p99 ms' 'Transit p99 ms'
for workload in "${WORKLOADS[@]}"; do
  pki=pki.$workload.results transit=transit.$workload.results
  paste -d' ' "$pki" "$transit" | awk '{ print $1 / $4 }' >ratios
  printf '%-24s%16.0f%14.0f%8.2f%12.1f%16.1f\n' "$workload" "$(median "$pki" 1)" "$(median "$transit" 1)" "$(median ratios 1)" \
    "$(median "$pki" 3)" "$(median "$transit" 3)"
done
