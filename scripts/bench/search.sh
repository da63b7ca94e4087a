#!/usr/bin/env bash
# Time and memory of `symbolon audit search` for one day, when each of three nodes has 30 days of records of ten keys.
#
#   scripts/bench/search.sh [RECORDS]   1,000,000 on each node unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"

[[ -x /usr/bin/time ]] || fail "GNU time is not installed"

# search WHAT FILTER...
search() {
  local seconds kib
  /usr/bin/time --format '%e %M' --output "$WORK/time" "$BIN/symbolon" audit search --csv --since 15d --until 14d "${@:2}" \
    >"$WORK/uses.csv" 2>"$WORK/notes" || fail "$1: $(<"$WORK/notes")"
  read -r seconds kib <"$WORK/time"
  printf '%-44s%8.1f s %6d MB %8d rows\n' "$1" "$seconds" $((kib * 1024 / 1000000)) $(($(wc -l <"$WORK/uses.csv") - 1))
}

start_cluster 3
keys=()
for key in key{0..9}; do
  quietly key create "$key"
  keys+=("$(symbolon key show "$key" -o json | grep -oE '"id":"[0-9a-f]{64}"' | sed -n 1p | cut -d'"' -f4)")
done
for node in 1 2 3; do kill_node "$node" TERM; done
"$BIN/seed-usage" "$CLUSTER" "${1:-1000000}" "${keys[@]}"
for node in 1 2 3; do start_node "$node"; done
wait_for 'the nodes' 120 reachable_with_leader 3

memory 1 'before'
search "one key's day, first search after a start" --key key0
cat "$WORK/notes"
search "another key's day" --key key1
search 'that day, all keys'
memory 1 'after'
