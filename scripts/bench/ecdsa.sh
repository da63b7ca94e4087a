#!/usr/bin/env bash
# A 2-of-3 P-256 key on three nodes: its first signature, `symbolon sign` against Ed25519, throughput against the bare dkls23-core
# crate, and a signature after a signer is killed or hangs.
#
#   scripts/bench/ecdsa.sh [ROUNDS]   by default 3 rounds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
rounds=${1:-3}
[[ $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/ecdsa.sh [ROUNDS]'

sign() { symbolon sign "$1" "$SYMBOLON_GENESIS" "${@:2}"; }
create_and_sign() { symbolon key create p256 --suite ecdsa-p256 --threshold 2 && sign p256; }
is_paired() { (($(cat "$CLUSTER"/node*/log | grep -c 'finished a pairwise set-up') >= 6)); }
is_whole() { symbolon key refresh ed25519 &>/dev/null; }
# milliseconds KEY
milliseconds() { timed - sign "$1" | awk '{ print $2 }'; }

# without_signer WHAT SIGNAL : signs through one signer of the last signature, right after the other got the signal.
without_signer() {
  local -a signers
  mapfile -t signers < <(sign p256 -o json | grep -o '"holders":[^]]*' | grep -o '[0-9]')
  local endpoint
  endpoint=$(cut -d, -f "${signers[0]}" <<<"$SYMBOLON_ENDPOINTS")
  victim=$(node_pid "${signers[1]}")
  kill "-$2" "$victim"
  timed "$1" sign p256 --endpoints "$endpoint"
}

start_cluster 3
quietly key create ed25519 --threshold 2
timed 'key create and the first signature' create_and_sign
wait_for 'all three set-ups' 120 is_paired

for _ in {1..21}; do echo "$(milliseconds p256) $(milliseconds ed25519)"; done >"$WORK/times"
slow=$(median "$WORK/times" 1) fast=$(median "$WORK/times" 2)
printf '%-44s%8s ms, %s times Ed25519\n' 'symbolon sign' "$slow" "$(ratio "$slow" "$fast")"

for ((round = 0; round < rounds; round++)); do
  bare=$("$BIN/bare-ecdsa" 5)
  bench sign --key p256 --clients 8 --seconds 5
  rate=$(figure signatures_per_second)
  printf '%-44s%8.1f/s, %s of the crate, %d errors\n' 'bench sign, 8 clients' "$rate" "$(ratio "$rate" "$bare")" "$(figure errors)"
done

without_signer 'a signature after a signer hangs' STOP
kill -CONT "$victim"
wait_for 'a healthy cluster' 60 is_whole
without_signer 'a signature after a signer is killed' KILL
