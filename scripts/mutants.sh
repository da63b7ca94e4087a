#!/usr/bin/env bash
# Tests a random sample of cargo-mutants' mutants of the core, as of the last commit (docs/development.md).
#
#   scripts/mutants.sh SEED COUNT [K/N]   the seed's first COUNT mutants that compile; or shard K of N of them, counted from 0
#
# A run continues where the last one stopped, and after a commit it tries the survivors again. NEAR=1 runs only the tests near each
# mutant, which is far quicker and lets more survive. Results and logs stay in target/mutants/SEED.
set -euo pipefail

CORE=(
  protocol/src/{sharing,schemes,holder,state/access}/'**'
  agent/src/auth/{'acl/**',credentials.rs,delegator.rs,sessions.rs,login/jwt.rs,'login/jwt/**'}
  agent/src/api/vault/{guard.rs,'token/**'}
  agent/src/backend/authorisation.rs
)

# nextest FILTER ARGUMENT... : the quick tests that the filter selects.
nextest() {
  scripts/tool.sh nextest run --locked --status-level fail --no-tests pass \
    --filterset "($1) and not test(/^($(grep -v '^#\|^$' .config/long-tests.txt | paste -s -d '|'))\$/)" "${@:2}"
}

# compute FILTER ARGUMENT... : tests that start no server, the nearest first, and up to the first failure.
compute() { nextest "$@" --config-file "$MUTANTS/nextest.toml" --max-fail 1:immediate; }

# Tests with real timeouts must fail twice, so that a busy machine catches no mutant.
real_time() { nextest 'all()' --workspace --profile real-time --max-fail 1 --retries 1; }
interop() { pytest "$@" || pytest "$@"; }
pytest() { scripts/interop.sh --exitfirst --quiet --numprocesses 3 "$@"; }

# The tests for the file in MUTATED, the cheapest first.
run_tests() {
  local module near
  module=$(sed -E 's|^[^/]*/src/||; s|(/mod)?\.rs$||; s|/|::|g' <<<"$MUTATED")
  case $MUTATED in
    protocol/src/sharing/*) near="test(/^$(cut -d : -f 1-3 <<<"$module")::/)" ;;
    protocol/src/state/*) near='test(/^(state|api::backup::tests::data)::/)' ;;
    protocol/*) near='test(/^(holder|schemes)::/)' ;;
    *) near='all()' ;;
  esac
  {
    printf '[profile.default]\nslow-timeout = { period = "5m", terminate-after = 1 }\n'
    while [[ $module == *::* ]]; do
      printf '[[profile.default.overrides]]\nfilter = "test(/^%s::/)"\npriority = %d\n' "$module" "${#module}"
      module=${module%::*}
    done
  } >"$MUTANTS/nextest.toml"
  compute "$near" "${unit[@]}"
  if [[ $MUTATED == agent/* ]]; then
    cargo build --locked --workspace
    interop tests/interop/{delegation,logins}
  fi
  [[ -z ${NEAR:-} ]] || return 0
  if [[ $MUTATED == protocol/* ]]; then
    compute "not $near" "${unit[@]}"
    cargo build --locked --workspace
    compute 'package(sim) | (package(symbolon-protocol) & kind(test))' --workspace
  fi
  real_time
  interop
}

# cargo-mutants runs this script in place of cargo, because it knows neither an order of tests nor Python's.
if [[ -n ${MUTATED:-} ]]; then
  unit=(--package=symbolon-{features,protocol} --lib)
  [[ $MUTATED == protocol/* ]] || unit=(--package=symbolon-{features,agent} --bin symbolon-agent)
  unset CARGO
  case "$1 ${2:-}" in
    'test --no-run') exec cargo test --no-run --locked "${unit[@]}" ;;
    'test '*)
      run_tests
      exit
      ;;
    *) exec cargo "$@" ;;
  esac
fi

usage='usage: scripts/mutants.sh SEED COUNT [K/N]'
seed=${1:?$usage} count=${2:?$usage} shard=${3:-0/1}
[[ "$seed $count $shard" =~ ^[0-9]+\ [0-9]+\ ([0-9]+)/([0-9]+)$ && ${shard%/*} -lt ${shard#*/} ]] || { echo "$usage" >&2 && exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/.."
checkout=$PWD
results=$checkout/target/mutants/$seed
outcomes=$results/outcomes-${shard%/*}-of-${shard#*/}
mkdir -p "$results" && touch "$outcomes"

# A mutated crate must never reach the build directory that checkouts share, so each shard has a copy of both.
export MUTANTS=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/mutants-shard-${shard%/*}
export CARGO_BUILD_BUILD_DIR=$MUTANTS/build
unset CARGO_TARGET_DIR CARGO_BUILD_TARGET_DIR SYMBOLON_BIN
mkdir -p "$MUTANTS" && exec 9>"$MUTANTS/lock"
flock --nonblock 9 || { printf 'this shard is running already\n' >&2 && exit 1; }
compiled=${CARGO_HOME:-$HOME/.cargo}/symbolon-build/debug
if [[ -d $compiled && ! -d $MUTANTS/build ]]; then
  # A new checkout is younger than the copied crates, so cargo compiles the workspace again.
  rm -rf "$MUTANTS/tree"
  mkdir -p "$MUTANTS/build/debug" && cp -a "$compiled"/{.fingerprint,build,deps} "$MUTANTS/build/debug"
fi
git init --quiet "$MUTANTS/tree" && cd "$MUTANTS/tree"
git fetch --quiet "$checkout" HEAD && git checkout --quiet --force FETCH_HEAD
scripts/rocksdb.sh
attempt=$(git rev-parse --short HEAD)${NEAR:+ near}

mutants() { scripts/tool.sh mutants --package=symbolon-{protocol,agent} --colors never "$@"; }

# Each mutant's rank is a hash of the seed and its name.
draw() {
  mutants --list "${CORE[@]/#/--file=}" --exclude='**/{tests,testing}{.rs,/**}' | tee "$MUTANTS/all" | python3 -c 'import hashlib, sys
print(*sorted(sys.stdin, key=lambda name: hashlib.sha256(f"{sys.argv[1]} {name}".encode()).digest()), sep="", end="")' "$seed" |
    sed -n "$((${shard%/*} + 1))~${shard#*/}p"
}

# try NAME : prints the outcome, the name, the test that failed and the attempt, with tabs between them.
try() {
  local file=${1%%:*} number total output outcome failed
  # By its position, because `--re` lets every mutant through that deletes a field.
  number=$(grep "^$file:" "$MUTANTS/all" | grep -nxF -- "$1" | sed -n '1s/:.*//p')
  total=$(grep -c "^$file:" "$MUTANTS/all")
  output=$results/$(sha256sum <<<"$1" | cut -c 1-12)
  # If cargo-mutants fails, an earlier outcome must not count.
  rm -rf "$output"
  MUTATED=$file CARGO=$PWD/scripts/mutants.sh mutants --in-place --baseline skip --timeout 14400 --output "$output" \
    --file "$file" --sharding round-robin --shard "$((number - 1))/$total" </dev/null >&2 9>&- || true
  outcome=$(grep -lxF -- "$1" "$output"/mutants.out/{caught,missed,timeout,unviable}.txt) || return
  outcome=$(basename "$outcome" .txt)
  failed=$(sed -nE 's/^ *(TRY 2 )?(FAIL|TIMEOUT|SIG[A-Z]+) \[.* //p; s/^(FAILED|ERROR) (tests[^ ]*).*/\2/p' "$output"/mutants.out/log/* | tail -n 1)
  # A missing tool or a full disk fails too, and would decide every mutant.
  if [[ $outcome == @(caught|unviable) && -z $failed ]]; then
    grep -qE '^ *--> [a-z].*\.rs:' "$output"/mutants.out/log/* && grep -q 'could not compile.*previous error' "$output"/mutants.out/log/* ||
      { printf 'neither the compiler nor a test refused this mutant: see %s\n' "$output" >&2 && return 1; }
    outcome=unviable
  fi
  printf '%s\t%s\t%s\t%s\n' "$outcome" "$1" "$failed" "$attempt"
}

cargo test --locked --no-run --package=symbolon-{features,protocol,agent} --lib --bin symbolon-agent
draw >"$MUTANTS/drawn"
wanted=$(((count + ${shard#*/} - 1 - ${shard%/*}) / ${shard#*/}))
counted=()
while ((wanted > 0)) && mapfile -t -n "$wanted" batch && ((${#batch[@]})); do
  # By file, because a mutant of the agent that follows one of the protocol compiles the whole workspace.
  while IFS= read -r name; do
    line=$(grep -F $'\t'"$name"$'\t' "$outcomes" | tail -n 1) || true
    if [[ -z $line || ($line == missed* && $line != *$'\t'"$attempt") ]]; then
      line=$(try "$name" 2>"$MUTANTS/last.log") || { cat "$MUTANTS/last.log" >&2 && exit 1; }
      tee --append "$outcomes" <<<"$line"
    fi
    counted+=("$line")
    [[ $line == unviable* ]] || wanted=$((wanted - 1))
  done < <(printf '%s\n' "${batch[@]}" | sort)
done <"$MUTANTS/drawn"

printf '\nSurvivors:\n'
printf '%s\n' "${counted[@]}" | awk -F '\t' '$1 == "missed" { print $2 }'
printf '%s\n' "${counted[@]}" | cut -f 1 | sort | uniq -c
