#!/usr/bin/env bash
# Runs fuzz targets, one per core. Corpora, logs and failing inputs stay in target/fuzz.
#
#   scripts/fuzz.sh SECONDS [TARGET...]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export FUZZ_SECONDS=${1:?usage: scripts/fuzz.sh SECONDS [TARGET...]}
targets=("${@:2}")
((${#targets[@]})) || mapfile -t targets < <(basename -s .rs tests/fuzz/targets/*.rs)

# Safe Rust needs no sanitizer, so a stable toolchain is enough.
fuzz() {
  scripts/tool.sh fuzz "$1" --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none --dev --features fuzz "${@:2}"
}

# Prints valid inputs in hexadecimal: frozen log records and their entries, frozen files without header and checksum, or payloads.
seeds() {
  case $1 in
    wire) tar -xOf tests/fixtures/log-v1.tar.gz --wildcards '*/log' | awk 'NR % 5 == 0 { print $2; print substr($2, 29) }' ;;
    checkpoint) printf 'example.org/log\n1\n%s\n' "$(head -c 32 /dev/zero | base64)" | basenc --base16 -w 1000 ;;
    crl | csr | tls | token) sed -n "s/^$1 //p" tests/fuzz/seeds.txt ;;
    backup)
      for file in backup-v1:{keys.backup,alice.handover} folder-v1:./folder/state/00000000000000000034.full; do
        tar -xOf "tests/fixtures/${file%:*}.tar.gz" "${file#*:}" | tail -n +2 | head -c -32 | basenc --base16 -w 0 && echo
      done
      ;;
    *) sed -n 's/.*"payload": "\(.*\)".*/\1/p' protocol/tests/vectors/payloads.json ;;
  esac
}

run() {
  local corpus=target/fuzz/corpus/$1 log=target/fuzz/$1.log number=0 digits
  mkdir -p "$corpus"
  while read -r digits; do
    number=$((number + 1))
    basenc --base16 -d <<<"${digits^^}" >"$corpus/seed$number"
  done < <(seeds "$1")
  if ! fuzz run "$1" "$corpus" -- "-max_total_time=$FUZZ_SECONDS" -timeout=10 "-artifact_prefix=target/fuzz/$1-" &>"$log"; then
    tail -n 40 "$log"
    return 1
  fi
  printf '%-16s %s\n' "$1" "$(grep -a '^Done' "$log")"
}

fuzz build
export -f fuzz seeds run
# shellcheck disable=SC2016 # The inner shell expands it.
printf '%s\n' "${targets[@]}" | xargs -n 1 -P "$(nproc)" bash -c 'run "$0"'
