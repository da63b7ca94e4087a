# shellcheck shell=bash
# Runs the parts of a test run, some side by side, and sums them up. Sourced by scripts/test.sh, with a name for the kind of run.

COSTLIEST_SHOWN=20
# The tables of the last run stay here, in a folder for each kind of run.
TABLES=target/test-times/$1
# For each part NAME: its output in NAME.log, and the JUnit report of its tests, if it has any, in NAME.xml.
RESULTS=$(mktemp -d "${TMPDIR:-/tmp}/symbolon-test.XXXXXX")
touch "$RESULTS"/{times,test-times,failed}
# scripts/timed-test.sh and tests/interop/cpu_time.py append to it.
export SYMBOLON_TEST_TIMES=$RESULTS/test-times
lanes=()

# part NAME COMMAND... : shows and times the command. A failure is recorded, and the run goes on.
part() {
  local name=$1 TIMEFORMAT="%R %U %S $1" LC_NUMERIC=C
  shift
  printf '\n== %s\n' "$name"
  # In a subshell, or `time` would also count the lanes that end meanwhile.
  (time "$@" 2>&1 </dev/null | tee "$RESULTS/$name.log") 2>>"$RESULTS/times" || printf '%s\n' "$name" >>"$RESULTS/failed"
}

nothing_failed() { [[ ! -s $RESULTS/failed ]]; }

# beside COMMAND... : starts parts in the background. Their output waits for `join_lanes`.
beside() {
  local descriptor
  # A process substitution, unlike `&`, still receives Ctrl-C.
  exec {descriptor}< <("$@" >"$RESULTS/lane${#lanes[@]}"; echo finished)
  lanes+=("$descriptor")
}

# idle COMMAND... : for `beside`. The command gets only the CPU time that the other lanes leave.
idle() {
  renice --priority 19 --pid "$BASHPID" >/dev/null
  "$@"
}

join_lanes() {
  local lane
  for lane in "${!lanes[@]}"; do
    read -r -u "${lanes[lane]}" || printf 'a background lane\n' >>"$RESULTS/failed"
    cat "$RESULTS/lane$lane"
  done
  lanes=()
}

# One line for each test of the JUnit reports: outcome and name. A Rust test that lacks a tool says so and passes: it counts as skipped.
test_cases() {
  find "$RESULTS" -name '*.xml' -exec cat {} + | awk -v RS='<' '
    function attribute(key) { return match($0, " " key "=\"[^\"]*") ? substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3) : "" }
    /^testcase / { outcome[++n] = "passed"; name[n] = attribute("classname") " " attribute("name") }
    /^(failure|error)[ >\/]/ { outcome[n] = "failed" }
    /^skipped[ >\/]/ { outcome[n] = "skipped" }
    /^system-(out|err)>/ && /SKIPPED: / && outcome[n] == "passed" { outcome[n] = "skipped" }
    END { for (i = 1; i <= n; i++) print outcome[i], name[i] }'
}

# table FILE : the lines of "WALL USER SYSTEM NAME" in a file, with a heading, the sum, and the most CPU time first.
table() {
  printf '%8s %8s %8s\n' CPU system wall
  awk '$1 ~ /^[0-9.]+$/ {
      cpu = $2 + $3; all += cpu; system_time += $3; line = sprintf("%8.1f %8.1f %8.1f ", cpu, $3, $1); sub(/^[^ ]* [^ ]* [^ ]*/, "")
      print line $0
    }
    END { printf "%8.1f %8.1f %8s  total\n", all, system_time, "" }' "$1" | LC_ALL=C sort -rn
}

# The EXIT trap. Its last line counts the tests.
summary() {
  local status=$?
  trap - EXIT
  set +e
  test_cases >"$RESULTS/cases"
  mkdir -p "$TABLES"
  table "$RESULTS/test-times" >"$TABLES/tests.txt"
  table "$RESULTS/times" >"$TABLES/parts.txt"
  printf '\nseconds of the costliest tests; %s has all\n' "$TABLES/tests.txt"
  head -n $((COSTLIEST_SHOWN + 2)) "$TABLES/tests.txt"
  printf '\nseconds of the parts, in a run of %d\n' "$SECONDS"
  cat "$TABLES/parts.txt" && echo
  grep -s -h -o 'SKIPPED[: ][^<]*' "$RESULTS"/*.{log,xml} | sort -u
  grep -s -h '^CRASHED: ' "$RESULTS"/*.log | sort -u
  sed -n 's/^failed /FAILED: /p' "$RESULTS/cases"
  nothing_failed || { sed 's/^/FAILED in: /' "$RESULTS/failed" && status=1; }
  if ((status == 0)); then printf 'everything passed\n'; else printf 'the run FAILED\n'; fi
  # Documentation tests have no report but cargo's line.
  grep -s -h '^test result: ' "$RESULTS/doctests.log" | cat - "$RESULTS/cases" | awk '
    /^test result: / { count["passed"] += $4; count["failed"] += $6; count["skipped"] += $8; next }
    { count[$1]++ }
    END { printf "%d passed, %d failed, %d skipped\n", count["passed"], count["failed"], count["skipped"] }'
  rm -rf "$RESULTS"
  exit "$status"
}
trap summary EXIT
