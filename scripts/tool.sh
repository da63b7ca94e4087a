#!/usr/bin/env bash
# Runs a cargo plugin at its pinned version, installing it on first use.
#
#   scripts/tool.sh deb|deny|fuzz|nextest [ARGUMENTS]
set -euo pipefail

name=${1:?usage: scripts/tool.sh TOOL [ARGUMENTS]}
prebuilt=''
case $name in
  deb) version=3.8 ;;
  deny) version=0.19 prebuilt=1 ;;
  fuzz) version=0.13 ;;
  nextest) version=0.9.132 prebuilt=1 ;;
  *) printf 'unknown tool: %s\n' "$name" >&2 && exit 2 ;;
esac
root=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/$name-$version

# conda-forge's build saves minutes of compiling.
if [[ ! -x $root/bin/cargo-$name && -n $prebuilt ]] && conda=$(command -v micromamba || command -v conda); then
  printf 'installing cargo-%s %s from conda-forge into %s\n' "$name" "$version" "$root" >&2
  "$conda" create --yes --quiet --prefix "$root" --override-channels --channel conda-forge "cargo-$name=$version" </dev/null >&2 ||
    rm -rf "$root"
fi
if [[ ! -x $root/bin/cargo-$name ]]; then
  printf 'installing cargo-%s %s into %s\n' "$name" "$version" "$root" >&2
  # Unoptimised, because compiling takes far longer than running; outside the checkout, whose cargo settings do not apply.
  (cd / && CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_INCREMENTAL=0 \
    cargo install --quiet --locked --debug --root "$root" --version "~$version" "cargo-$name")
fi
exec "$root/bin/cargo-$name" "$@"
