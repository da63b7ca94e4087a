#!/usr/bin/env bash
# Selects the RocksDB that this checkout links. With micromamba or conda on PATH, it installs conda-forge's build of the version
# in Cargo.lock and points cargo at it. Otherwise, or with ROCKSDB_COMPILE=1, cargo compiles the bundled source.
#
#   scripts/rocksdb.sh [--plan]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/.*+\(.*\)"/\1/p}' Cargo.lock)
prefix=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/rocksdb-$version
config=.cargo/rocksdb.toml
conda=$(command -v micromamba || command -v conda || true)

installed() { [[ -e $prefix/complete ]]; }
available() { [[ ${ROCKSDB_COMPILE:-} != @(1|true) ]] && { installed || [[ -n $conda ]]; }; }

install_prebuilt() {
  # Another checkout may be installing it too.
  mkdir -p "${prefix%/*}" && exec 9>"$prefix.lock" && flock 9
  if installed; then return; fi
  printf 'installing RocksDB %s from conda-forge into %s\n' "$version" "$prefix" >&2
  rm -rf "$prefix"
  # `make install` uses patchelf to point the installed node at its own copy of the library.
  "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
    "rocksdb=$version=*default" patchelf </dev/null >&2 && touch "$prefix/complete"
}

if [[ ${1:-} == --plan ]]; then
  if available; then
    printf 'link the prebuilt RocksDB %s from conda-forge\n' "$version"
  else
    printf 'compile RocksDB %s, which is slow; with micromamba or conda on PATH a prebuilt one is used\n' "$version"
  fi
elif ! available; then
  rm -f "$config"
elif installed || install_prebuilt; then
  printf "[env]\nROCKSDB_LIB_DIR = '''%s'''\n" "$prefix/lib" >"$config"
else
  printf 'no prebuilt RocksDB %s could be installed: compiling the bundled source\n' "$version" >&2
  rm -f "$config"
fi
