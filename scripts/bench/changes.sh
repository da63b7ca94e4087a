#!/usr/bin/env bash
# How long one change takes in two builds, with a delay between three nodes: `client add` as a whole process, and a KV write through
# the agent. Neither withdraws anything. Each is timed at the leader and at a follower, which must forward it.
#
#   scripts/bench/changes.sh OLD_PROGRAMS NEW_PROGRAMS [ROUND_TRIP_MS]   directories that also have fault-proxy; by default 30 ms
set -euo pipefail
# shellcheck source=scripts/bench/load.sh
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
round_trip_ms=${3:-30}
[[ $# -ge 2 && $round_trip_ms =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/changes.sh OLD_PROGRAMS NEW_PROGRAMS [ROUND_TRIP_MS]'
require curl
CHANGES=15

# median_ms COMMAND... : runs it with the numbers from 0, and prints the median of its times.
median_ms() {
  local number start
  for ((number = 0; number < CHANGES; number++)); do
    start=${EPOCHREALTIME/./}
    "$@" "$number" &>"$WORK/change.out" || fail "$(<"$WORK/change.out")"
    echo $(((${EPOCHREALTIME/./} - start) / 1000))
  done | sort --numeric-sort | sed -n "$((CHANGES / 2 + 1))p"
}

# add_client SEAT NUMBER
add_client() { symbolon client add app --public-key "$WORK/app.pub" --role signer --key "$1$2"; }

# write_secret SEAT NUMBER
write_secret() { post "$1" "secret/data/$1$2" '{"data": {"password": "new"}}'; }

# measure_build LABEL PROGRAMS
measure_build() (
  local BIN=$2 leader seat endpoints added written
  start_cluster 3 "$round_trip_ms"
  symbolon identity new --file "$WORK/app" &>/dev/null
  symbolon key create secrets --purpose encrypt &>/dev/null
  leader=$(status_json | sed 's/.*"leader":"node\([0-9]\)".*/\1/')
  IFS=, read -ra endpoints <<<"$SYMBOLON_ENDPOINTS"
  declare -A first=([leader]=$((leader - 1)) [follower]=$((leader % 3)))
  for seat in leader follower; do
    SYMBOLON_ENDPOINTS=${endpoints[first[$seat]]}
    start_front "$seat"
    added=$(median_ms add_client "$seat")
    written=$(median_ms write_secret "$seat")
    printf '%-6s%-10s%12s%12s\n' "$1" "$seat" "$added" "$written"
  done
)

printf '%-16s%12s%12s\n' 'median ms' 'client add' 'KV write'
measure_build old "$1"
measure_build new "$2"
