# shellcheck shell=bash
# Runs the parts of a test run, some side by side, and sums them up. Sourced by scripts/test.sh.

SLOWEST_SHOWN=20
# For each part NAME: its output in NAME.log, and the JUnit report of its tests, if it has any, in NAME.xml.
RESULTS=$(mktemp -d "${TMPDIR:-/tmp}/symbolon-test.XXXXXX")
touch "$RESULTS"/{times,failed}
lanes=()

# part NAME COMMAND... : shows and times the command. A failure is recorded, and the run goes on.
part() {
  local name=$1 TIMEFORMAT="$1 %R %U %S" LC_NUMERIC=C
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

# One line for each test of the JUnit reports: seconds, outcome, name.
test_cases() {
  find "$RESULTS" -name '*.xml' -exec cat {} + | awk -v RS='<' '
    function attribute(key) { return match($0, " " key "=\"[^\"]*") ? substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3) : "" }
    /^testcase / { seconds[++n] = attribute("time"); outcome[n] = "passed"; name[n] = attribute("classname") " " attribute("name") }
    /^(failure|error)[ >\/]/ { outcome[n] = "failed" }
    /^skipped[ >\/]/ { outcome[n] = "skipped" }
    END { for (i = 1; i <= n; i++) print seconds[i], outcome[i], name[i] }'
}

# The EXIT trap. Its last line counts the tests.
summary() {
  local status=$?
  trap - EXIT
  set +e
  test_cases | LC_ALL=C sort -rn >"$RESULTS/cases"
  printf '\nslowest tests, in seconds\n'
  awk -v count="$SLOWEST_SHOWN" 'NR <= count { seconds = $1; sub(/^[^ ]* [^ ]* /, ""); printf "  %5d  %s\n", seconds, $0 }' "$RESULTS/cases"
  printf '\n%-16s %6s %6s\n' seconds wall CPU
  awk -v total="$SECONDS" '
    { printf "  %-14s %6d %6d\n", $1, $2, $3 + $4; cpu += $3 + $4 }
    END { printf "  %-14s %6d %6d\n\n", "total", total, cpu }' "$RESULTS/times"
  grep -s -h -o 'SKIPPED[: ][^<]*' "$RESULTS"/*.{log,xml} | sort -u
  grep -s -h '^CRASHED: ' "$RESULTS"/*.log | sort -u
  sed -n 's/^[^ ]* failed /FAILED: /p' "$RESULTS/cases"
  nothing_failed || { sed 's/^/FAILED in: /' "$RESULTS/failed" && status=1; }
  if ((status == 0)); then printf 'everything passed\n'; else printf 'the run FAILED\n'; fi
  # Documentation tests have no report but cargo's line.
  grep -s -h '^test result: ' "$RESULTS/doctests.log" | cat - "$RESULTS/cases" | awk '
    /^test result: / { count["passed"] += $4; count["failed"] += $6; count["skipped"] += $8; next }
    { count[$2]++ }
    END { printf "%d passed, %d failed, %d skipped\n", count["passed"], count["failed"], count["skipped"] }'
  rm -rf "$RESULTS"
  exit "$status"
}
trap summary EXIT
