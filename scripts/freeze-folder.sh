#!/usr/bin/env bash
# Writes the folder of a backup service and a backup file, with a receipt and each kind of indexed handover, into a fixture. A
# released fixture is never made again.
#
#   scripts/freeze-folder.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

(
  BASE_PORT=$(free_base_port 3)
  start_cluster 3
  cd "$files"
  for name in alice bob; do symbolon custodian new "$name"; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon cluster settings --enable backup-data-keys
  symbolon key create data --purpose encrypt --deletion-lock on --min-deletion-wait 30d
  symbolon key create deleted --purpose derive
  symbolon key create loose --purpose encrypt --no-backup
  printf first | symbolon secret put db --key data
  printf gone | symbolon secret put gone --key data
  printf withheld | symbolon secret put withheld --key loose
  symbolon backup run --dir folder --once
  symbolon key rotate data --post-quantum
  printf text | symbolon encrypt data --out text.age
  printf second | symbolon secret put db
  symbolon secret delete gone
  symbolon key delete deleted --confirm deleted
  start_agent_with_owner
  (
    cd owner
    vault POST sys/policies/acl/app '{"policy":"path \"transit/*\" { policy = \"read\" }"}'
    vault POST sys/auth/approle '{"type":"approle"}'
    vault POST auth/approle/role/web '{"token_policies":"app"}'
    vault POST auth/approle/role/web/secret-id
    delegate_administration
  )
  vault POST transit/keys/labelled
  vault POST transit/keys/labelled/config '{"deletion_allowed":true}'
  vault POST sys/mounts/apps/prod '{"type":"kv-v2"}'
  vault POST secret/metadata/db '{"max_versions":5,"custom_metadata":{"owner":"ann"}}'
  symbolon tenant add acme
  symbolon login-role add hosts --method approle --broker admin --tenant acme --grant 'encrypter=*'
  symbolon client subjects admin alice@example.com
  symbolon cluster settings --enable client-suspension
  for name in suspect former; do
    symbolon identity new --file $name
    symbolon client add $name --public-key $name.pub --role decrypter --key data
  done
  symbolon client suspend suspect
  symbolon client remove former
  symbolon key schedule data rotate --at 300d
  symbolon custodian new carol
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon backup run --dir folder --once
  symbolon backup create --out keys.backup
  symbolon backup verify folder --key alice.key --out alice.receipt
  kill_node 1 TERM
  cp -a "$CLUSTER/node1" .
)
(
  start_cluster 3
  cd "$files"
  fingerprint=$(symbolon restore begin --from folder --out invitation | sed -n 's/^fingerprint //p')
  terms=(--invitation invitation --fingerprint "$fingerprint")
  symbolon restore deal folder --key alice.key "${terms[@]}" --out alice.handover
  symbolon restore deal keys.backup --key bob.key "${terms[@]}" --out bob.handover
  symbolond restore deal --config node1/symbolond.toml "${terms[@]}" --out node1.handover
)
rm -r "$files"/{node1,kms,owner}
pack "$files" "$fixture"
