#!/usr/bin/env bash
# Signing and decryption throughput of two builds, as NEW divided by OLD. Each build runs three nodes and its client on one core. Both
# run at once and swap cores every round, so that changes in the machine's speed affect them alike.
#
#   scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS]   directories; 8 rounds by default
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
(($# >= 2)) || fail "usage: scripts/bench/compare.sh OLD_PROGRAMS NEW_PROGRAMS [ROUNDS]"
old=$1 new=$2 rounds=${3:-8}

# measure PROGRAMS CORE BASE_PORT : prints signatures and decryptions per second.
measure() (
  BIN=$1 BASE_PORT=$3
  taskset --cpu-list --pid "$2" "$BASHPID" >/dev/null
  start_cluster 3
  quietly key create signing --threshold 2
  quietly key create data --threshold 2 --purpose encrypt
  bench sign --key signing --clients 32 --seconds 8
  printf '%s ' "$(figure signatures_per_second)"
  bench decrypt --key data --clients 32 --seconds 8
  figure per_second
)

make_work_directory
results=$WORK
printf 'round\tsigning\tdecryption\n'
for ((round = 1; round <= rounds; round++)); do
  base=$(free_base_port 7)
  measure "$old" $((round % 2)) "$base" >"$results/old" &
  measure "$new" $((1 - round % 2)) $((base + 40)) >"$results/new"
  wait $!
  read -r old_signing old_decryption <"$results/old"
  read -r new_signing new_decryption <"$results/new"
  printf '%s %s %s\n' "$round" "$(ratio "$new_signing" "$old_signing")" "$(ratio "$new_decryption" "$old_decryption")" |
    tee -a "$results/ratios" | tr ' ' '\t'
done
printf 'median\t%s\t%s\n' "$(median "$results/ratios" 2)" "$(median "$results/ratios" 3)"
