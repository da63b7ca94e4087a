# shellcheck shell=bash
# The checks that CI runs beside the tests. Sourced by scripts/test.sh.

status_before=$(git status --porcelain)
clean_tree() {
  [[ -z ${CI:-} || -z $status_before ]] || { printf 'the tree is not clean at the start:\n%s\n' "$status_before"; return 1; }
}
same_tree() {
  local now
  now=$(git status --porcelain)
  [[ $now == "$status_before" ]] || { printf 'this run left traces in the tree:\n%s\n' "$now"; return 1; }
}

# Before the build, so that a run with another compiler does not fail only at its end. The image and the manual repeat the version.
one_compiler() {
  local version
  scripts/compiler.sh --require .ci/run && version=$(scripts/compiler.sh) || return
  grep -qF "rust:${version%.*}-" Dockerfile && grep -qF "Rust ${version%.*} or newer" docs/install.md ||
    { printf 'Dockerfile and docs/install.md must name Rust %s, as Cargo.toml does\n' "${version%.*}"; return 1; }
}

# build_outputs SUBCOMMAND [ARGUMENTS] : where the build scripts of the dependencies put their output, for this kind of cargo call.
build_outputs() {
  cargo "$1" "${ALL[@]}" --quiet --message-format=json "${@:2}" |
    sed -n '/"reason":"build-script-executed","package_id":"registry/s/.*"out_dir":"\([^"]*\)".*/\1/p' | sort -u
}

# Checking and testing must share RocksDB, Cedar's parser and whatever else build scripts make.
built_once() {
  local checked tested
  checked=$(build_outputs clippy --all-targets -- -D warnings) && tested=$(build_outputs test --no-run) || return
  [[ $checked == *librocksdb-sys* ]] || { printf 'cargo did not name the output of RocksDB\n'; return 1; }
  diff <(echo "$checked") <(echo "$tested") || { printf 'these are built twice: profiles, flags or features differ between the calls\n'; return 1; }
}

# Users of the library must not have to build RocksDB.
light_client() {
  local tree
  tree=$(cargo tree --locked --package symbolon-client --edges normal,build) || return
  [[ $tree != *rocksdb* ]] || { printf 'symbolon-client depends on RocksDB\n'; return 1; }
  tree=$(cargo tree --locked --package symbolon-client --edges normal,build --no-default-features --prefix none) || return
  ! grep -E '^(askama|clap|comfy-table|indicatif)' <<<"$tree" || { printf 'symbolon-client needs these without the feature cli\n'; return 1; }
}

lint_scripts() { git ls-files -z '.ci/*' '*.sh' deploy/debian/postinst | xargs -0 shellcheck -x -S warning; }

# These compile nothing, so they run beside the build.
source_checks() {
  part format cargo fmt --all --check
  part shellcheck lint_scripts
  part workflows scripts/tool.sh actionlint
  part python scripts/lint-python.sh
  part deny scripts/tool.sh deny --locked check licenses bans sources
  part book scripts/book.sh --check
  part client light_client
  part tools scripts/interop.sh --install
}

# These take turns at cargo's lock.
cargo_checks() {
  part clippy cargo clippy "${ALL[@]}" --all-targets -- -D warnings
  doctests
  part api scripts/api.sh
  part once built_once
}
