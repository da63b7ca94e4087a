#!/usr/bin/env bash
# A PKI mount that stores its certificates, empty and full. Each rate of `pki/sign` is taken in turns with that of `transit/sign`, and
# divided by it. The targets: a full mount keeps 0.9 of that ratio, and a revocation is on another agent's list within two seconds.
#
#   scripts/bench/pki-store.sh [ISSUED [REVOKED]]   by default 100000 and 10000
#
# Exits with 77 if wrk or curl is missing.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
issued=${1:-100000} revoked=${2:-10000}
[[ $issued =~ ^[1-9][0-9]*$ && $revoked =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/pki-store.sh [ISSUED [REVOKED]]'
ROUNDS=5
CALLERS=64

for tool in wrk curl; do
  command -v "$tool" >/dev/null && continue
  printf 'SKIPPED the benchmark of stored certificates: %s is missing\n' "$tool" >&2
  exit 77
done

# call PATH [CURL-OPTION...]
call() { curl -qsS --noproxy '*' --fail-with-body --max-time 120 -H @header "http://$VAULT/v1/$1" "${@:2}"; }

# load CALLS SECONDS : appends requests per second, p50 and p99 to CALLS.results.
load() {
  env TOKEN="$(<kms/token)" CALLS="$1" RESULTS="$1.results" \
    wrk --threads 1 --connections "$CALLERS" --duration "$2" --timeout 30 --script "$ROOT/scripts/bench/agent.lua" \
    "http://$VAULT" >notes 2>&1 || fail "$1: $(<notes)"
}

# measure STATE : prints the rates, and leaves their ratio in STATE.ratio.
measure() {
  local round
  rm -f pki.results transit.results
  for ((round = 0; round < ROUNDS; round++)); do
    load pki 2
    load transit 2
  done
  paste -d' ' pki.results transit.results | awk '{ print $1 / $4 }' >ratios
  median ratios 1 >"$1.ratio"
  printf '%-6s%8.0f certificates/s%8.0f signatures/s   ratio %.3f\n' "$1" "$(median pki.results 1)" "$(median transit.results 1)" "$(<"$1.ratio")"
}

list_serials() { call 'pki/certs?list=true' | grep -oE '01(:[0-9a-f]{2}){16}' >serials; }

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
"$BIN/symbolon-agent" --init kms &>/dev/null
echo "X-Vault-Token: $(<kms/token)" >header
start_agent
OTHER=$VAULT
BASE_PORT=$((BASE_PORT + 3)) start_agent
{
  call transit/keys/plain -d '{"type": "ed25519"}'
  call sys/mounts/pki -d '{"type": "pki"}'
  root=$(call pki/root/generate/internal -d '{"common_name": "Root", "key_type": "ed25519"}' | grep -oE '01(:[0-9a-f]{2}){16}')
  call pki/roles/web -d '{"allowed_domains": "example.org", "allow_subdomains": true, "key_type": "ec", "ttl": "24h"}'
} >/dev/null
csr=$(openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout leaf.key -subj /CN=www.example.org 2>/dev/null)
printf 'pki/sign/web {"csr":"%s"}\n' "${csr//$'\n'/\\n}" >pki
echo "transit/sign/plain {\"input\":\"$(printf '%032d' 0 | base64)\"}" >transit

measure empty
while list_serials && (($(wc -l <serials) < issued)); do load pki 20; done
grep -v "$root" serials | shuf >leaves
head -n "$revoked" leaves | while read -r serial; do
  printf 'next\nurl = "http://%s/v1/pki/revoke"\nheader = "@header"\nnoproxy = "*"\nfail\noutput = "/dev/null"\n' "$VAULT"
  printf 'data = "{\\"serial_number\\": \\"%s\\"}"\n' "$serial"
done | tail -n +2 >revocations
curl -q --no-progress-meter --parallel --parallel-max "$CALLERS" --fail-early --config revocations
printf '%s stored, %s revoked\n' "$(wc -l <serials)" "$(call 'pki/certs/revoked?list=true' | grep -oE '01(:[0-9a-f]{2}){16}' | wc -l)"
measure full
printf 'a full mount keeps %.2f of its rate\n' "$(awk -v empty="$(<empty.ratio)" '{ print $1 / empty }' full.ratio)"

is_listed() { VAULT=$OTHER call pki/crl | od -An -v -tx1 | tr -d ' \n' | grep -c "${1//:/}" >/dev/null; }
is_listed 00 || true
for serial in $(tail -n "$ROUNDS" leaves); do
  started=$EPOCHREALTIME
  call pki/revoke -d "{\"serial_number\": \"$serial\"}" >/dev/null
  answered=$EPOCHREALTIME
  end=$((SECONDS + 60))
  until is_listed "$serial"; do ((SECONDS < end)) || fail "the other agent does not list $serial as revoked"; done
  awk -v a="$started" -v b="$answered" -v c="$EPOCHREALTIME" 'BEGIN { print b - a, c - a }' >>delays
done
printf 'from the call to revoke, a certificate is listed after %.2f s, and by another agent after %.2f s (medians)\n' \
  "$(median delays 1)" "$(median delays 2)"
