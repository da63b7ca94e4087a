#!/usr/bin/env bash
# A 2-of-3 RSA-2048 key on three nodes: throughput against its two limits, and the latency of an Ed25519 key beside it.
#
#   scripts/bench/rsa.sh [ROUNDS]   by default 3 rounds
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
rounds=${1:-3}
[[ $rounds =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/rsa.sh [ROUNDS]'

# The p99 of 100 Ed25519 signatures a second, in milliseconds.
p99() {
  bench sign --key ed25519 --rate 100 --seconds 8
  figure p99_ms
}

start_cluster 3
quietly key create ed25519 --threshold 2
quietly cluster settings --enable key-import
openssl genrsa -out "$WORK/key" 2048
timed 'key import' symbolon key import rsa "$WORK/key" --threshold 2
timed 'key refresh' symbolon key refresh rsa
timed 'symbolon sign' symbolon sign rsa "$SYMBOLON_GENESIS"

for ((round = 0; round < rounds; round++)); do
  bench sign --key rsa --clients 16 --seconds 5
  printf '%-44s%8.1f/s, %s of the arithmetic, %s of the exponentiations, %d errors\n' 'bench sign, 16 clients' \
    "$(figure signatures_per_second)" "$(figure ratio arithmetic)" "$(figure ratio)" "$(figure errors)"
  alone=$(p99)
  symbolon bench sign --key rsa --clients 16 --seconds 15 &>"$WORK/load$round" &
  load=$!
  wait_for 'the load' 30 grep -qs 'signing with' "$WORK/load$round"
  beside=$(p99)
  wait "$load"
  printf '%-44s%8s ms, %s times its p99 alone\n' 'Ed25519 beside that load' "$beside" "$(ratio "$beside" "$alone")"
done
