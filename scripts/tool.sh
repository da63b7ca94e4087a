#!/usr/bin/env bash
# Runs a cargo plugin, a linter or a tool for the manual at its pinned version, installing it on first use.
#
#   scripts/tool.sh actionlint|deb|deny|mutants|nextest|lychee|mdbook [ARGUMENTS]
set -euo pipefail

name=${1:?usage: scripts/tool.sh TOOL [ARGUMENTS]}
program=cargo-$name
prebuilt='' optimisation=0
case $name in
  actionlint) version=1.7.12 prebuilt=only program=$name ;;
  deb) version=3.8 ;;
  deny) version=0.19 prebuilt=1 ;;
  mutants) version=27.1 optimisation=2 ;;
  nextest) version=0.9.132 prebuilt=1 ;;
  lychee) version=0.23.0 prebuilt=1 program=$name ;;
  mdbook) version=0.5.2 prebuilt=1 program=$name ;;
  *) printf 'unknown tool: %s\n' "$name" >&2 && exit 2 ;;
esac
root=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/$name-$version

# conda-forge's build saves minutes of compiling.
if [[ ! -x $root/bin/$program && -n $prebuilt ]] && conda=$(command -v micromamba || command -v conda); then
  printf 'installing %s %s from conda-forge into %s\n' "$program" "$version" "$root" >&2
  "$conda" create --yes --quiet --prefix "$root" --override-channels --channel conda-forge "$program=$version" </dev/null >&2 ||
    rm -rf "$root"
fi
if [[ ! -x $root/bin/$program ]]; then
  if [[ $prebuilt == only || ($program == "$name" && -n ${CI:-}) ]]; then
    printf '%s is not compiled here, and could not be installed from conda-forge with micromamba or conda\n' "$program" >&2 && exit 1
  fi
  printf 'compiling %s %s into %s%s\n' "$program" "$version" "$root" "${prebuilt:+; micromamba or conda can supply it prebuilt}" >&2
  # Most are unoptimised, because compiling takes far longer than running; outside the checkout, whose cargo settings do not apply.
  (cd / && CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_OPT_LEVEL=$optimisation CARGO_INCREMENTAL=0 \
    cargo install --quiet --locked --debug --root "$root" --version "~$version" "$program")
fi
# Only a cargo plugin takes its own name as the first argument.
[[ $program == cargo-* ]] || shift
exec "$root/bin/$program" "$@"
