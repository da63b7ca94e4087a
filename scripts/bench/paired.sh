# Compares the processor time for each call in two kinds of cluster, BASELINE and VARIANT. They are under load at once,
# because the speed of a virtual machine changes from second to second. To be sourced with SECONDS and ROUNDS, by a script that
# defines `round KIND BASE_PORT`, which starts a cluster, sets `pids` and calls `measure`.
# shellcheck shell=bash
# shellcheck disable=SC2153,SC2154 # the sourcing script sets BASELINE, VARIANT and pids

seconds=${1:-5}
rounds=${2:-3}
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

# meet KIND STEP : waits until both clusters have come to this step of this round.
meet() {
  touch "$results/$number-$2.$1.met"
  wait_for 'the other cluster' 120 test -e "$results/$number-$2.$BASELINE.met" -a -e "$results/$number-$2.$VARIANT.met"
}

# measure KIND OPERATION KEY CALLERS : over all but the first and last second of the load.
measure() {
  local client before used
  : >"$WORK/notes"
  meet "$1" "$2-$4"
  "$BIN/symbolon" bench "$2" --key "$3" --clients "$4" --seconds $((seconds + 2)) >"$WORK/report" 2>"$WORK/notes" &
  client=$!
  wait_for 'the load' 60 grep -q ' clients for ' "$WORK/notes"
  sleep 1
  before=$(ticks $client "${pids[@]}")
  sleep "$seconds"
  used=$(($(ticks $client "${pids[@]}") - before))
  wait $client
  # A tick is 10 ms, and the rate begins its line.
  awk -v used="$used" -v seconds="$seconds" '/ per second/ { printf "%.0f\n", used * 10000 / ($1 * seconds); exit }' \
    "$WORK/report" >>"$results/$2-$4.$1"
}

# compare 'CALLERS...' 'OPERATIONS...' : runs the rounds, and prints the medians.
compare() {
  local base_port callers operation
  for ((number = 0; number < rounds; number++)); do
    base_port=$(free_base_port 11)
    round "$BASELINE" "$base_port" &
    round "$VARIANT" $((base_port + 60))
    wait $!
  done
  printf '%-12s%8s%14s%14s%8s\n' operation callers "$BASELINE, us" "$VARIANT, us" ratio
  for callers in $1; do
    for operation in $2; do
      paste "$results/$operation-$callers".{"$VARIANT","$BASELINE"} | awk '{ printf "%.2f\n", $1 / $2 }' >"$results/ratios"
      printf '%-12s%8s%14s%14s%8s\n' "$operation" "$callers" "$(median "$results/$operation-$callers.$BASELINE" 1)" \
        "$(median "$results/$operation-$callers.$VARIANT" 1)" "$(median "$results/ratios" 1)"
    done
  done
}
