#!/usr/bin/env bash
# Checks this tree against the last release: a rolling upgrade, the released client against today's nodes, and the library's API.
# Today's programs must be built; `make compat` does that.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
cd "$ROOT"

RELEASE=7a37567
SOURCE=$ROOT/target/compat/$RELEASE
OLD=$SOURCE/target/debug
NEW=$ROOT/target/debug

# The released source with today's build settings, so that both share their dependencies and RocksDB.
build_release() {
  [[ ! -x $OLD/symbolond || ! -x $OLD/symbolon ]] || return 0
  mkdir -p "$SOURCE"
  git archive "$RELEASE" | tar --extract --directory "$SOURCE" --exclude .cargo
  cp node/build.rs "$SOURCE/node/"
  sed -n '/^\[profile.dev\]/,$p' Cargo.toml >>"$SOURCE/Cargo.toml"
  # Without incremental compilation its crates get other names in the shared build directory than today's.
  (cd "$SOURCE" && CARGO_INCREMENTAL=0 cargo build --locked --workspace --bin symbolond --bin symbolon)
}

# Both clients run DKG, refresh and signing, with each node as the coordinator.
exercise() {
  local key endpoint
  for BIN in "$OLD" "$NEW"; do
    key=key$((++keys))
    symbolon key create "$key"
    symbolon key rotate "$key"
    symbolon key revoke "$key" --reason compat
    symbolon key refresh all-nodes
    for endpoint in ${SYMBOLON_ENDPOINTS//,/ }; do
      SYMBOLON_ENDPOINTS=$endpoint sign_and_verify all-nodes
    done
    symbolon audit verify --cluster
  done
}

all_nodes_sign() {
  local endpoint
  for endpoint in ${SYMBOLON_ENDPOINTS//,/ }; do
    symbolon --endpoints "$endpoint" sign all-nodes "$SYMBOLON_GENESIS" &>/dev/null || return 1
  done
}

create_degraded() {
  symbolon key create degraded --allow-degraded 2>/dev/null
}

# The released client verifies the certificate of a key that was created without node3, and signs with it.
degraded_key() {
  kill_node 3 TERM
  BIN=$NEW wait_for "a degraded key" 60 create_degraded
  BIN=$OLD
  symbolon key export-public degraded --out "$WORK/degraded.pem"
  sign_and_verify degraded
}

rolling_upgrade() (
  BIN=$OLD keys=0
  start_cluster 3
  symbolon audit init
  symbolon key create all-nodes --threshold 3
  symbolon key export-public all-nodes --out "$WORK/all-nodes.pem"
  exercise
  for k in 1 2 3; do
    printf '\n== upgrading node%d\n' "$k"
    kill_node "$k" TERM
    BIN=$NEW start_node "$k"
    wait_for "all nodes to sign" 60 all_nodes_sign
    exercise
  done
  printf '\n== raising the state version\n'
  [[ $(status_json) == *'"state_version":1'* ]] || fail "the state version rose without an upgrade"
  symbolon cluster upgrade --to 2 --wait 1m
  exercise
  degraded_key
)

released_client() {
  local mixed=$ROOT/target/compat/mixed
  mkdir -p "$mixed"
  ln -sf "$OLD/symbolon" "$NEW/symbolond" "$mixed"
  SYMBOLON_RELEASED_CLIENT=1 SYMBOLON_BIN=$mixed cargo test --locked --workspace --test e2e -- released::json
}

# `minor` allows additions only, whatever the version numbers say. The client's API exposes the protocol's types.
library_api() {
  scripts/tool.sh semver-checks --baseline-root "$SOURCE" --release-type minor -p symbolon-client -p symbolon-protocol
}

steps=("$@")
((${#steps[@]})) || steps=(build_release rolling_upgrade released_client library_api)
for step in "${steps[@]}"; do
  printf '\n== %s\n' "$step"
  "$step"
done
printf '\ncompatible with %s: %s\n' "$RELEASE" "${steps[*]}"
