#!/usr/bin/env bash
# Runs every test of the workspace, or those that the arguments of `cargo test` select.
#
#   scripts/test.sh [--test e2e shares::]
#
# SYMBOLON_REQUIRE=docker,disk,clock,interop,memory fails the tests that would be skipped for lack of these.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
unset RUSTFLAGS RUSTDOCFLAGS CARGO_TARGET_DIR CARGO_BUILD_BUILD_DIR
CARGO_TEST=(cargo test --locked --workspace --no-fail-fast)
# As many as the harness has cluster slots: end-to-end tests mostly wait.
E2E_THREADS=4

scripts/setup.sh --tests
cargo build --locked --workspace
"${CARGO_TEST[@]}" --no-run "$@"
(($# == 0)) || RUST_TEST_THREADS=${RUST_TEST_THREADS:-$E2E_THREADS} exec "${CARGO_TEST[@]}" "$@"

logs=$(mktemp -d "${TMPDIR:-/tmp}/symbolon-test.XXXXXX")
trap 'rm -rf "$logs"' EXIT
printf '  %-12s %5d\n' build "$SECONDS" >"$logs/seconds"

# part NAME COMMAND...
part() {
  local name=$1 begin=$SECONDS
  shift
  "$@" 2>&1 </dev/null | tee "$logs/$name.log" || printf 'failed in: %s\n' "$name" >>"$logs/failed"
  printf '  %-12s %5d\n' "$name" "$((SECONDS - begin))" >>"$logs/seconds"
}

simulation=() unit=(--lib --bin symbolon --bin symbolon-agent)
for file in */tests/*.rs; do
  target=--test=$(basename "$file" .rs)
  if [[ $file == sim/* ]]; then simulation+=("$target"); else unit+=("$target"); fi
done

# The simulation runs on virtual time, so it can take whatever CPU the other tests leave. A process substitution, unlike `&`,
# still receives Ctrl-C.
exec 3< <(part simulation nice -n 19 "${CARGO_TEST[@]}" "${simulation[@]}" >/dev/null)
background=("$!")
exec 4< <(part interop scripts/interop.sh -q >/dev/null)
background+=("$!")
part unit "${CARGO_TEST[@]}" "${unit[@]}"
part end-to-end "${CARGO_TEST[@]}" --test e2e -- --test-threads "$E2E_THREADS"
part examples "${CARGO_TEST[@]}" --doc
for process in "${background[@]}"; do wait "$process"; done
cat "$logs"/{simulation,interop}.log

printf '\nseconds per part (simulation and interop run beside the others)\n%s\n\n' "$(<"$logs/seconds")"
grep -h -o 'SKIPPED.*' "$logs"/*.log || true
verdict=ok
if [[ -e $logs/failed ]]; then cat "$logs/failed" && verdict=FAILED; fi
awk -v verdict="$verdict" -v seconds="$SECONDS" '
  /^test result: / { passed += $4; failed += $6; ignored += $8 }
  END {
    printf "test result: %s. %d passed; %d failed; %d ignored; 0 measured; 0 filtered out; finished in %.2fs\n",
      verdict, passed, failed, ignored, seconds
  }' "$logs"/*.log
[[ $verdict == ok ]]
