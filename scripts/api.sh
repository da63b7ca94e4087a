#!/usr/bin/env bash
# Checks with cargo-semver-checks that the libraries' API only grew since each release. The breaks that are found must be exactly
# those in tests/fixtures/released/api-exceptions.txt.
#
#   scripts/api.sh [--if-prepared]   with the flag, only if an earlier run has built the tool and the releases' baselines
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/releases.sh

export CRATES='symbolon_client symbolon_protocol'
export RUSTDOC=$PWD/scripts/rustdoc-json.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# document DIRECTORY : writes the JSON of the workspace in the current directory there.
document() {
  local crate flags='"--cfg=tokio_unstable", "-Zunstable-options", "--output-format=json"'
  flags+=', "--document-private-items", "--document-hidden-items", "--cap-lints=allow"'
  # cargo would take a crate's HTML as a sign that there is nothing to do.
  for crate in $CRATES; do rm -rf "target/doc/$crate"{,.json}; done
  cargo doc --quiet --locked --workspace --lib --no-deps --config "build.rustdocflags=[$flags]"
  mkdir -p "$1"
  for crate in $CRATES; do mv "target/doc/$crate.json" "$1"; done
}

# breaks BASELINE CURRENT : prints the lint and the item of each break. `minor` allows only additions, whatever the versions are.
breaks() {
  local status=0
  scripts/tool.sh semver-checks --color never --release-type minor --baseline-rustdoc "$1" --current-rustdoc "$2" \
    >"$work/report" 2>&1 || status=$?
  cat "$work/report" >>"$work/reports"
  # An item loses its modules, because it may be found by any of its paths.
  awk '/^--- failure / { lint = $3 } /^---|^$/ { listed = 0 } listed && lint { print lint $0 } /^Failed in:/ { listed = 1 }
       /^--- warning / { lint = "" }' "$work/report" |
    sed -E 's/: +/ /; s/\b[a-z_0-9]+:://g; s/ (now )?takes .*//' | sort -u >"$work/breaks"
  # 100 stands for breaks; any other failure is the tool's own.
  ((status == 0)) || [[ $status == 100 && -s $work/breaks ]] || { cat "$work/report" >&2 && return 1; }
  cat "$work/breaks"
}

# baseline_of RELEASE : both sides need the same version of rustdoc's format.
baseline_of() { printf '%s/%s/api-%s' "$RELEASE_CACHE" "$1" "$(rustc --version | cut -d' ' -f2)"; }

if [[ ${1:-} == --if-prepared && ! -d $(baseline_of "${RELEASES[-1]}") ]]; then
  printf 'the API is not checked: this machine has no baselines yet; "make compat" builds them\n'
  exit
fi

document "$work/current"
for release in "${RELEASES[@]}"; do
  baseline=$(baseline_of "$release")
  for crate in $CRATES; do
    [[ -s $baseline/$crate.json ]] || in_release "$release" document "$baseline"
    breaks "$baseline/$crate.json" "$work/current/$crate.json" | sed "s/^/${release%-*} $crate /"
  done
done >"$work/found"

if ! diff <(grep -v '^#' tests/fixtures/released/api-exceptions.txt | sort) <(sort "$work/found") >"$work/difference"; then
  cat "$work/reports"
  sed -n 's/^> /breaks the API of /p; s/^< /no longer an exception: /p' "$work/difference"
  exit 1
fi
printf 'the API of %s is kept, with %d listed exceptions\n' "${RELEASES[*]%-*}" "$(wc -l <"$work/found")"
