#!/usr/bin/env bash
# Checks under valgrind that no branch or address depends on a secret, apart from those in tests/constant-time.supp.
# docs/spec/constant-time.md has the method. The reports stay in target/constant-time.
#
#   scripts/constant-time.sh [VALGRIND OPTION...]   --show-error-list=yes counts the uses of each listed exception
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Before the build: crabgrind needs its headers.
command -v valgrind >/dev/null || { printf 'valgrind is not installed\n' >&2 && exit 1; }
reports=$PWD/target/constant-time
mkdir -p "$reports"
programs=$(cargo test --locked --profile constant-time -p symbolon-protocol -p symbolon-dkls -p symbolon-mithril --lib --no-run \
  --message-format json-render-diagnostics | sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
status=0
while read -r program; do
  name=$(basename "$program")
  # One test at a time, because valgrind counts the errors of all threads together.
  SYMBOLON_REQUIRE=valgrind valgrind --log-file="$reports/${name%-*}.log" --suppressions=tests/constant-time.supp \
    --error-limit=no --num-callers=30 "$@" "$program" --test-threads 1 constant_time:: </dev/null || status=1
done <<<"$programs"
((status == 0)) || printf 'the reports are in %s\n' "$reports" >&2
exit "$status"
