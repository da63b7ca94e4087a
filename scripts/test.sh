#!/usr/bin/env bash
# Runs the tests of the workspace and of tests/interop.
#
#   scripts/test.sh                       all but the long tests
#   scripts/test.sh --checks              those, with the linters and the API check
#   scripts/test.sh --long                the long tests, those of --strict, and rustdoc
#   scripts/test.sh --strict              short and long tests with strict clusters, except those that need an ordinary one
#   scripts/test.sh --test e2e shares::   whatever these arguments of `cargo test` select
#
# SYMBOLON_REQUIRE=docker,disk,clock,interop,memory fails the tests that would be skipped for lack of these.
# `part` turns errexit off in the functions that it calls, so they chain their commands.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
unset RUSTFLAGS RUSTDOCFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_ENCODED_RUSTDOCFLAGS CARGO_TARGET_DIR CARGO_BUILD_BUILD_DIR
[[ -z ${SYMBOLON_BUILD_ONCE:-} ]] || export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=2
ALL=(--locked --workspace)

# listed FILE : a nextest filter for the tests that the file names.
listed() { printf 'test(/^(%s)$/)' "$(grep -v '^#\|^$' "$1" | paste -s -d '|')"; }
LONG=$(listed .config/long-tests.txt)
ORDINARY=$(listed .config/ordinary-tests.txt)
# A container engine is very slow on a busy machine, so this test runs alone.
DOCKER='test(/^docker::/)'
# These measure nothing outside valgrind, so only `make constant-time` runs them.
CONSTANT_TIME='test(/constant_time::/)'

# Lists the test executables too, so that the queues need not wait for cargo's lock.
build() {
  cargo build "${ALL[@]}" --lib --bins --tests --examples &&
    cargo metadata --locked --no-deps --format-version 1 >"$RESULTS/metadata.json" &&
    scripts/tool.sh nextest list "${ALL[@]}" --list-type binaries-only --message-format json >"$RESULTS/binaries.json"
}

every_test_runs() {
  scripts/tool.sh nextest list --cargo-metadata "$RESULTS/metadata.json" --binaries-metadata "$RESULTS/binaries.json" \
    --message-format json | scripts/unrun-tests.py
}

# nextest PART PROFILE FILTER : `#[ignore]` only keeps a long test out of plain `cargo test`.
nextest() {
  local report=target/nextest/$2/junit.xml status=0
  rm -f "$report"
  scripts/tool.sh nextest run --profile "$2" --filterset "$3" --run-ignored all \
    --cargo-metadata "$RESULTS/metadata.json" --binaries-metadata "$RESULTS/binaries.json" || status=$?
  cp "$report" "$RESULTS/$1.xml" && return "$status"
}

# queue PART PROFILE FILTER : the tests of a profile of .config/nextest.toml that the filter selects.
queue() { part "$1" nextest "$@"; }

doctests() { part doctests cargo test "${ALL[@]}" --no-fail-fast --doc; }

# The flag is added on the command line, so that only the documentation itself is made anew.
# The pages stay in the shared build directory, so that a checkout without target/ documents only the crates that changed.
documentation() {
  cargo doc "${ALL[@]}" --no-deps --target-dir "${CARGO_HOME:-$HOME/.cargo}/symbolon-build/checked-docs" \
    --config 'build.rustdocflags=["--cfg", "tokio_unstable", "-D", "warnings"]'
}

# interop PART MARKERS WORKERS : the tests of tests/interop that the marker expression selects.
interop() { part "$1" scripts/interop.sh --all -m "$2" --quiet --numprocesses "$3" --junit-xml "$RESULTS/$1.xml"; }

# run_tests FILTER MARKERS : runs the three queues side by side, and waits for every lane.
run_tests() {
  beside interop interop "$2" 2
  beside idle queue pure pure "$1 and not $CONSTANT_TIME"
  queue real-time real-time "$1 and not $DOCKER"
  join_lanes
}

run_strict_tests() {
  local -x SYMBOLON_TEST_STRICT=1
  beside interop strict-interop 'not ordinary' 2
  queue strict-e2e real-time "binary(e2e) and not $ORDINARY"
  join_lanes
}

# Runs the demo as somebody would who has only a package. It must also clean up if its output is closed halfway.
installed_demo() (
  local demo=$RESULTS/stage/usr/bin/symbolon-demo
  DESTDIR=$RESULTS/stage scripts/install.sh target/debug /usr >/dev/null && cd / && "$demo" && mkdir "$RESULTS/cut" || return
  TMPDIR=$RESULTS/cut "$demo" 2>&1 | grep --quiet 'key create'
  ((PIPESTATUS[0] != 0 && PIPESTATUS[1] == 0)) || return
  rmdir "$RESULTS/cut"
)

# after_packages COMMAND : installs the packages that tests and linters need, and then runs the command.
after_packages() {
  part packages scripts/setup-tests.sh
  "$1"
}

# prepare [COMMAND] : sets up and builds, with the tests' packages and the command beside the build. Exits if that has failed.
prepare() {
  part setup scripts/setup.sh
  nothing_failed || exit
  beside after_packages "${1:-true}"
  part build build
  join_lanes
  nothing_failed || exit
  part unrun every_test_runs
  part demo installed_demo
}

case ${1:-} in
  '')
    source scripts/parts.sh test
    prepare
    beside idle doctests
    run_tests "not $LONG" 'not long'
    ;;
  --checks)
    source scripts/parts.sh ci
    source scripts/checks.sh
    part tree clean_tree
    part compiler one_compiler
    prepare source_checks
    beside idle cargo_checks
    run_tests "not $LONG" 'not long'
    part clean same_tree
    ;;
  --long)
    source scripts/parts.sh long
    prepare
    part tools scripts/interop.sh --install-long
    part jemalloc cargo check "${ALL[@]}" --features jemalloc
    part doc documentation
    queue docker real-time "$DOCKER"
    # Every test of the simulation runs again, with more seeds, and every page of the manual on five nodes.
    SYMBOLON_SCALE=long run_tests "($LONG or package(sim) or test(/^guides::/))" long
    run_strict_tests
    ;;
  --strict)
    source scripts/parts.sh strict
    prepare
    part tools scripts/interop.sh --install-long
    run_strict_tests
    ;;
  *)
    scripts/setup.sh
    scripts/setup-tests.sh
    cargo build "${ALL[@]}"
    # As in .config/nextest.toml.
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-2} exec cargo test "${ALL[@]}" --no-fail-fast "$@"
    ;;
esac
