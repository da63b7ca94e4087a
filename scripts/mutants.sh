#!/usr/bin/env bash
# Tests a random sample of cargo-mutants' mutants of the core, as of the last commit (docs/development.md).
#
#   scripts/mutants.sh SEED COUNT [K/N]   the seed's first COUNT mutants that compile; or shard K of N of them, counted from 0
#
# A run continues where the last one stopped. RETRY=1 tries its survivors again. NEAR=1 runs only the tests near each mutant, which is
# far quicker and lets more survive. Results and logs stay in target/mutants/SEED.
set -euo pipefail

CORE=(
  protocol/src/{sharing,schemes,holder,state/access}/'**'
  agent/src/auth/{'acl/**',credentials.rs,delegator.rs,sessions.rs,login/jwt.rs}
  agent/src/api/vault/{guard.rs,'token/**'}
  agent/src/backend/authorisation.rs
)

# nextest FILTER ARGUMENT... : the quick tests that the filter selects, up to the first failure.
nextest() {
  scripts/tool.sh nextest run --locked --config-file "$MUTANTS/nextest.toml" --max-fail 1:immediate --status-level fail --no-tests pass \
    --filterset "($1) and not test(/^($(grep -v '^#\|^$' .config/long-tests.txt | paste -s -d '|'))\$/)" "${@:2}"
}

interop() { scripts/interop.sh --exitfirst --quiet --numprocesses 3 "$@"; }

# The tests for the file in MUTATED, the cheapest first.
run_tests() {
  local module near
  module=$(sed -E 's|^[^/]*/src/||; s|(/mod)?\.rs$||; s|/|::|g' <<<"$MUTATED")
  case $MUTATED in
    protocol/src/sharing/*) near="test(/^$(cut -d : -f 1-3 <<<"$module")::/)" ;;
    protocol/src/state/*) near='test(/^state::/)' ;;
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
  nextest "$near" "${unit[@]}"
  if [[ $MUTATED == agent/* ]]; then
    cargo build --locked --workspace
    interop tests/interop/{delegation,logins}
  fi
  [[ -z ${NEAR:-} ]] || return 0
  if [[ $MUTATED == protocol/* ]]; then
    nextest "not $near" "${unit[@]}"
    cargo build --locked --workspace
    nextest 'package(sim)' --workspace
  fi
  nextest 'not (package(symbolon-protocol) | package(sim))' --workspace --test-threads 4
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
mkdir -p "$MUTANTS" && exec 9>"$MUTANTS/lock"
flock --nonblock 9 || { printf 'this shard is running already\n' >&2 && exit 1; }
compiled=${CARGO_HOME:-$HOME/.cargo}/symbolon-build/debug
if [[ -d $compiled && ! -d $MUTANTS/build ]]; then
  mkdir -p "$MUTANTS/build/debug" && cp -a "$compiled"/{.fingerprint,build,deps} "$MUTANTS/build/debug"
fi
git init --quiet "$MUTANTS/tree" && cd "$MUTANTS/tree"
git fetch --quiet "$checkout" HEAD && git checkout --quiet --force FETCH_HEAD
scripts/rocksdb.sh

mutants() { scripts/tool.sh mutants --package=symbolon-{protocol,agent} --colors never "$@"; }

# Each mutant's rank is a hash of the seed and its name.
draw() {
  mutants --list "${CORE[@]/#/--file=}" --exclude='**/{tests,testing}{.rs,/**}' | tee "$MUTANTS/all" | python3 -c 'import hashlib, sys
print(*sorted(sys.stdin, key=lambda name: hashlib.sha256(f"{sys.argv[1]} {name}".encode()).digest()), sep="", end="")' "$seed" |
    sed -n "$((${shard%/*} + 1))~${shard#*/}p"
}

# try NAME : prints the outcome, the name and the test that failed, with tabs between them.
try() {
  local file=${1%%:*} number total output outcome failed
  # By its position, because `--re` lets every mutant through that deletes a field.
  number=$(grep "^$file:" "$MUTANTS/all" | grep -nxF -- "$1" | sed -n '1s/:.*//p')
  total=$(grep -c "^$file:" "$MUTANTS/all")
  output=$results/$(sha256sum <<<"$1" | cut -c 1-12)
  MUTATED=$file CARGO=$PWD/scripts/mutants.sh mutants --in-place --baseline skip --timeout 14400 --output "$output" \
    --file "$file" --sharding round-robin --shard "$((number - 1))/$total" </dev/null >&2 || true
  outcome=$(grep -lxF -- "$1" "$output"/mutants.out/{caught,missed,unviable}.txt) && outcome=$(basename "$outcome" .txt) || return
  failed=$(sed -nE 's/^ *(FAIL|TIMEOUT|SIG[A-Z]+) \[.* //p; s/^(FAILED|ERROR) (tests[^ ]*).*/\2/p' "$output"/mutants.out/log/* | head -n 1)
  # A missing tool fails too, and would catch every mutant.
  [[ $outcome != caught || -n $failed ]] || { printf 'no test failed: see %s\n' "$output" >&2 && return 1; }
  printf '%s\t%s\t%s\n' "$outcome" "$1" "$failed"
}

draw >"$MUTANTS/drawn"
[[ -z ${RETRY:-} ]] || sed -i '/^missed/d' "$outcomes"
wanted=$(((count + ${shard#*/} - 1 - ${shard%/*}) / ${shard#*/}))
while ((wanted > 0)) && IFS= read -r name; do
  if ! line=$(grep -F $'\t'"$name"$'\t' "$outcomes"); then
    line=$(try "$name" 2>"$MUTANTS/last.log") || { cat "$MUTANTS/last.log" >&2 && exit 1; }
    tee --append "$outcomes" <<<"$line"
  fi
  [[ $line == unviable* ]] || wanted=$((wanted - 1))
done <"$MUTANTS/drawn"

printf '\nSurvivors:\n'
sed -n 's/^missed\t//p' "$outcomes"
cut -f 1 "$outcomes" | sort | uniq -c
