#!/usr/bin/env bash
# Generating 2-of-3 RSA keys on three nodes: the time against that of the exponentiations alone, the nodes' extra memory, and the
# latency of an Ed25519 key meanwhile.
#
#   scripts/bench/rsa-generation.sh [BITS [RUNS [SECONDS]]]   by default 2048 bits and 10 runs
#
# A run that still searches after SECONDS is cancelled. The cost of a candidate is steady, so a minute is enough for any size.
set -euo pipefail
shopt -s inherit_errexit
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
bits=${1:-2048} runs=${2:-10} seconds=${3:-86400}
[[ "$bits $runs $seconds" =~ ^(2048|3072|4096)(\ [1-9][0-9]*){2}$ ]] || fail 'usage: scripts/bench/rsa-generation.sh [BITS [RUNS [SECONDS]]]'
ROUNDS=3
QUEUED=12

# kilobytes K FIELD
kilobytes() { awk -v field="$2:" '$1 == field { print $2 }' "/proc/$(node_pid "$1")/status"; }

# The p99 of 100 Ed25519 signatures a second, in milliseconds.
p99() {
  bench sign --key ed25519 --rate 100 --seconds 8
  (($(figure errors) == 0)) || fail "$(figure errors) signatures failed"
  figure p99_ms
}

# p99_beside PREFIX : the same, while keys are generated one after the other.
p99_beside() {
  local key
  for ((key = 1; key <= QUEUED; key++)); do quietly key create "$1-$key" --suite rsa --bits "$bits" --no-wait; done
  p99
  # This fails if the queue has run dry. Earlier keys may be finished.
  quietly key cancel "$1-$QUEUED"
  for ((key = QUEUED - 1; key > 0; key--)); do symbolon key cancel "$1-$key" &>/dev/null || symbolon key wait "$1-$key" &>/dev/null; done
}

start_cluster 3
quietly key create ed25519 --threshold 2
mapfile -t pids < <(node_pids)

resident=()
for k in 1 2 3; do
  # Resets the peak.
  echo 5 >"/proc/$(node_pid "$k")/clear_refs"
  resident[k]=$(kilobytes "$k" VmRSS)
done
SYMBOLON_BIN=$BIN "$BIN/rsa-generations" "$bits" "$runs" "$seconds" "${pids[@]}"
for k in 1 2 3; do
  printf '%-44s%8d MiB more at most\n' "memory of node$k" $((($(kilobytes "$k" VmHWM) - resident[k]) / 1024))
done

for ((round = 1; round <= ROUNDS; round++)); do
  alone=$(p99)
  beside=$(p99_beside "round$round")
  printf '%-44s%8s ms, %s times its p99 alone\n' 'Ed25519 beside a generation' "$beside" "$(ratio "$beside" "$alone")"
done
