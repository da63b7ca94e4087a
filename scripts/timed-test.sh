#!/usr/bin/env bash
# Runs one Rust test for nextest. Appends a line to the file that SYMBOLON_TEST_TIMES names: the wall, user and system seconds of
# the test and of every process that it waited for, and the test's name.
LC_NUMERIC=C
TIMEFORMAT="%R %U %S $NEXTEST_BINARY_ID $NEXTEST_TEST_NAME"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"${SYMBOLON_TEST_TIMES:-/dev/null}"
