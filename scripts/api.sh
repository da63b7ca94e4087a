#!/usr/bin/env bash
# Checks that the libraries still have all of their released API, which tests/fixtures/released/api-VERSION.txt lists, and that
# `protocol` has gained only what api-additions.txt gives a reason for.
#
#   scripts/api.sh
#   scripts/api.sh --list   prints today's listing instead
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

scripts/compiler.sh --require 'the API check'
export CRATES='symbolon_protocol symbolon_client'
export RUSTDOC=$PWD/scripts/rustdoc-json.sh

/usr/bin/python3 -B scripts/api/self_test.py

flags='"--cfg=tokio_unstable", "-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"'
documents=()
for crate in $CRATES; do
  # cargo would take a crate's HTML as a sign that there is nothing to do.
  rm -rf "target/doc/$crate"{,.json}
  documents+=("target/doc/$crate.json")
done
cargo doc --quiet --locked --workspace --lib --no-deps --config "build.rustdocflags=[$flags]"
/usr/bin/python3 -B scripts/api/check.py "$@" "${documents[@]}"
