#!/usr/bin/env bash
# The compiler that `rust-version` in Cargo.toml names. Later ones build Symbolon too, but the API check and the packages take only
# this one: rustdoc's JSON and the programs' bytes depend on it. There is no rust-toolchain.toml, with which rustup would download it.
#
#   scripts/compiler.sh                  prints its version
#   scripts/compiler.sh --require TASK   fails unless it is the active compiler
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
if (($# == 0)); then
  printf '%s\n' "$version"
  exit 0
fi
[[ $# == 2 && $1 == --require ]] || { printf 'usage: scripts/compiler.sh [--require TASK]\n' >&2 && exit 2; }
active=$(rustc --version | cut -d' ' -f2)
if [[ $active != "$version" ]]; then
  printf '%s needs Rust %s, and rustc is %s. Run:\n\n    rustup toolchain install %s && rustup override set %s\n' \
    "$2" "$version" "$active" "$version" "$version" >&2
  exit 1
fi
