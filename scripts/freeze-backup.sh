#!/usr/bin/env bash
# Writes one file of every backup format into a fixture. A released fixture is never made again.
#
#   scripts/freeze-backup.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

(
  start_cluster 3
  cd "$files"
  for name in alice bob carol; do symbolon custodian new "$name"; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon audit init
  symbolon identity new --file app
  symbolon client add app --public-key app.pub --role signer --key '*'
  symbolon group add apps app
  echo 'forbid (principal, action == Action::"destroy key", resource);' >keep.cedar
  symbolon policy put keep keep.cedar
  symbolon key create release --backup --tag team=platform
  symbolon key rotate release
  symbolon key export-public release --out release.pem
  symbolon key create leaked --backup
  symbolon key revoke leaked --reason leaked
  symbolon backup create --out keys.backup
  symbolon backup verify keys.backup --key alice.key --out alice.receipt
  kill_node 1 TERM
  cp -a "$CLUSTER/node1" .
)
(
  start_cluster 3
  cd "$files"
  fingerprint=$(symbolon restore begin --from keys.backup --out invitation | sed -n 's/^fingerprint //p')
  terms=(--invitation invitation --fingerprint "$fingerprint")
  symbolon restore deal keys.backup --key alice.key "${terms[@]}" --out alice.handover
  symbolond restore deal --config node1/symbolond.toml "${terms[@]}" --out node1.handover
)
tar --create --gzip --file "$fixture" --directory "$files" --owner 0 --group 0 \
  {alice,carol}.key alice.{custodian,receipt,handover} node1.handover keys.backup invitation release.pem
