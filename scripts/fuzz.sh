#!/usr/bin/env bash
# Runs the unit tests named `fuzz_TARGET` under libFuzzer, one per core. Corpora, logs and failing inputs stay in target/fuzz.
#
#   scripts/fuzz.sh SECONDS [TARGET...]
#   scripts/fuzz.sh --replay TARGET FILE
set -euo pipefail

# As cargo's wrapper of rustc, it instruments this workspace's crates. Dependencies are those of the development build.
if [[ -n ${SYMBOLON_INSTRUMENT:-} ]]; then
  [[ ${CARGO_CRATE_NAME:-build_script_build} == build_script_build ]] && exec "$@"
  exec "$@" -Copt-level=1 -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}
fi

usage='usage: scripts/fuzz.sh SECONDS [TARGET...], or scripts/fuzz.sh --replay TARGET FILE'
export FUZZ_SECONDS=${1:?$usage}
[[ $1 != --replay ]] || replayed=$(realpath --canonicalize-existing "${3:?$usage}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export FUZZ=$PWD/target/fuzz
mkdir -p "$FUZZ"

# Lists each target with its test and program.
SYMBOLON_INSTRUMENT=1 RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/fuzz.sh cargo test --locked --no-run --message-format json-render-diagnostics \
  --package=symbolon-{features,fuzz,protocol,files,node,client,agent} --features symbolon-fuzz/libfuzzer \
  --lib --bin symbolon --bin symbolon-agent |
  sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | while read -r program; do
  "$program" --list | sed -n "s|^\(.*::fuzz_\(.*\)\): test$|\2 \1 $program|p"
done | sort >"$FUZZ/targets"

# libfuzzer TARGET ARGUMENT...
libfuzzer() {
  local test program
  read -r _ test program < <(grep "^$1 " "$FUZZ/targets")
  # libFuzzer notices a hang only on the main thread. On this signal it saves the input too.
  SYMBOLON_FUZZ=$(printf '%s\n' "${@:2}") timeout --foreground --signal ABRT $((FUZZ_SECONDS + 120)) "$program" --exact "$test" --nocapture
}

# Prints further seeds in hexadecimal: frozen log records and their entries, or frozen files without header and checksum.
frozen_seeds() {
  case $1 in
    wire) tar -xOf tests/fixtures/log-v1.tar.gz --wildcards '*/log' | awk 'NR % 5 == 0 { print $2; print substr($2, 29) }' ;;
    backup)
      for file in backup-v1:{keys.backup,alice.handover} folder-v1:./folder/state/00000000000000000034.full; do
        tar -xOf "tests/fixtures/${file%:*}.tar.gz" "${file#*:}" | tail -n +2 | head -c -32 | basenc --base16 -w 0 && echo
      done
      ;;
  esac
}

run() {
  local corpus=$FUZZ/corpus/$1 log=$FUZZ/$1.log number=0 digits
  mkdir -p "$corpus"
  while read -r digits; do
    number=$((number + 1))
    basenc --base16 -d <<<"${digits^^}" >"$corpus/frozen-$number"
  done < <(frozen_seeds "$1")
  if ! libfuzzer "$1" "$corpus" "-max_total_time=$FUZZ_SECONDS" "-artifact_prefix=$FUZZ/$1-" &>"$log" ||
    grep -aq 'Slowest unit' "$log"; then
    printf '%-16s FAILED, see %s\n' "$1" "$log"
    grep -a -A2 'panicked at\|ERROR: libFuzzer\|Slowest unit\|written to' "$log" | cut -c1-300
    return 1
  fi
  printf '%-16s %s\n' "$1" "$(grep -a '^Done' "$log")"
}

mapfile -t known < <(cut -d ' ' -f 1 "$FUZZ/targets")
if [[ $1 == --replay ]]; then targets=("$2"); elif (($# > 1)); then targets=("${@:2}"); else targets=("${known[@]}"); fi
for target in "${targets[@]}"; do
  [[ " ${known[*]} " == *" $target "* ]] || { printf 'there is no target %s, only: %s\n' "$target" "${known[*]}" >&2 && exit 2; }
done
if [[ $1 == --replay ]]; then
  FUZZ_SECONDS=0 libfuzzer "$2" "$replayed"
else
  export -f libfuzzer frozen_seeds run
  # shellcheck disable=SC2016 # The inner shell expands it.
  printf '%s\n' "${targets[@]}" | xargs -n 1 -P "${JOBS:-$(nproc)}" bash -c 'run "$0"'
fi
