# The releases that this tree must stay compatible with. To be sourced, in the root of the checkout.
# shellcheck shell=bash

# Version and commit, oldest first.
# shellcheck disable=SC2034
RELEASES=(0.1.0-7a37567 0.2.0-6b76a7e 0.3.0-32474df1 0.4.0-29c0d0db)
# What was built from a release is kept beside the tools, where every checkout finds it.
# shellcheck disable=SC2034
RELEASE_CACHE=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/releases

# in_release RELEASE COMMAND... : runs a command in the released source. That gets today's cargo settings, profile and RocksDB,
# so that it shares its dependencies with this tree.
in_release() (
  local commit=${1#*-}
  local source=target/compat/$commit
  mkdir -p "$source"
  # With new times: cargo tells crates of one name and version apart by nothing else.
  git archive "$commit" | tar --extract --touch --directory "$source" --exclude .cargo
  cp node/build.rs "$source/node/"
  sed -i '/^\[profile.dev\]/,$d' "$source/Cargo.toml"
  sed -n '/^\[profile.dev\]/,$p' Cargo.toml >>"$source/Cargo.toml"
  cd "$source" || return
  # Without incremental compilation its crates get other names in the shared build directory than today's.
  CARGO_INCREMENTAL=0 "${@:2}"
)
