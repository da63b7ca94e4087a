#!/usr/bin/env bash
# Every test of the workspace: unit tests, level A simulation, end-to-end over real processes, docker-compose, examples in the
# documentation. Prints seconds per part and ends with the summary of the test runner.
#
#   scripts/test.sh [ARGUMENTS OF cargo test]
#
# SYMBOLON_REQUIRE=docker,disk,clock turns the skips of tests that need these into failures.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
unset RUSTFLAGS RUSTDOCFLAGS CARGO_TARGET_DIR CARGO_BUILD_BUILD_DIR

scripts/setup.sh --tests
begin=$SECONDS
# The tests, and with them the programs that the end-to-end tests start; with progress shown.
cargo test --release --locked --workspace --no-run "$@"
# Where tests are named, cargo builds no programs of other crates for them.
(($# == 0)) || cargo build --release --locked --workspace
build_seconds=$((SECONDS - begin))

log=$(mktemp "${TMPDIR:-/tmp}/symbolon-test.XXXXXX")
aside=''
finish() {
  [[ -z $aside ]] || kill "$aside" 2>/dev/null || true
  rm -f "$log" "$log.aside"
}
trap finish EXIT
run() { cargo test --release --locked --workspace --no-fail-fast "$@" 2>&1 </dev/null; }

# Names of the test files of a crate: tests/NAME.rs and tests/NAME/main.rs.
names_of() { find "$1/tests" -maxdepth 2 \( -path "$1/tests/*/main.rs" -printf '%h\n' -o -path "$1/tests/*/*" -o -name '*.rs' -print \) | sed 's|.*/||; s|\.rs$||'; }
alternation_of() { names_of "$1" | paste -s -d '|' -; }

status=0
if (($#)); then
  run "$@" | tee "$log" || status=$?
else
  # The simulation has a time of its own, so it computes whenever the processes of the end-to-end tests wait for something.
  mapfile -t simulation < <(names_of sim | sed 's/^/--test=/')
  others=(--lib --bins)
  for crate in */tests; do
    [[ $crate == sim/tests ]] || mapfile -t -O "${#others[@]}" others < <(names_of "${crate%/tests}" | sed 's/^/--test=/')
  done
  nice -n 19 cargo test --release --locked --workspace --no-fail-fast "${simulation[@]}" >"$log.aside" 2>&1 </dev/null &
  aside=$!
  run "${others[@]}" | tee "$log" || status=$?
  run --doc | tee -a "$log" || status=$?
  wait "$aside" || status=$?
  aside=''
  tee -a "$log" <"$log.aside"
fi

# What the runner said, by part. The file behind "Running" tells the crate, "Doc-tests" the examples.
awk -v build="$build_seconds" -v simulation="$(alternation_of sim)" -v end_to_end="$(alternation_of tests)" '
  function is(names) { return names != "" && $0 ~ "Running tests/(" names ")([.]rs|/main[.]rs) " }
  /^ *Running / {
    part = "unit"
    if (is(simulation) || $0 ~ /\/sim-[0-9a-f]+\)/) part = "simulation"
    else if (is("docker")) part = "docker"
    else if (is(end_to_end)) part = "end-to-end"
    target = $0; sub(/^ *Running /, "", target)
  }
  /^ *Doc-tests / { part = "examples"; target = $0; sub(/^ */, "", target) }
  /^SKIPPED/ { skipped[++skips] = $0 }
  /^test result: / {
    for (i = 1; i <= NF; i++) {
      if ($(i + 1) ~ /^passed/) passed += $i
      if ($(i + 1) ~ /^failed/) { failed += $i; if ($i > 0) broken[++breaks] = target }
      if ($(i + 1) ~ /^ignored/) ignored += $i
      if ($(i + 1) ~ /^measured/) measured += $i
      if ($(i + 1) ~ /^filtered/) filtered += $i
      if ($i == "in") { seconds = $(i + 1); sub(/s.*/, "", seconds); spent[part] += seconds; total += seconds }
    }
    count[part]++
  }
  END {
    print "\nseconds per part"
    printf "  %-12s %8.1f\n", "build", build
    order = "unit simulation end-to-end docker examples"
    n = split(order, parts, " ")
    for (i = 1; i <= n; i++) if (parts[i] in count) printf "  %-12s %8.1f\n", parts[i], spent[parts[i]]
    print ""
    for (i = 1; i <= skips; i++) print skipped[i]
    for (i = 1; i <= breaks; i++) print "failed in: " broken[i]
    printf "test result: %s. %d passed; %d failed; %d ignored; %d measured; %d filtered out; finished in %.2fs\n", \
      (failed > 0 ? "FAILED" : "ok"), passed, failed, ignored, measured, filtered, total
  }' "$log"
exit "$status"
