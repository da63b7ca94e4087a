#!/usr/bin/env bash
# Freezes logs that together have every ordered command, written by the programs in SYMBOLON_BIN. The first is the log of a fixture
# from freeze-store.sh. A released fixture is never made again. Needs libfaketime and PostgreSQL.
#
#   scripts/freeze-log.sh LOGS.tar.xz STORE.tar.xz [SCENARIO...]    with scenarios, only their logs
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
fixture=$(realpath "${1:?name the fixture}")
store=$(realpath "${2:?name the frozen store}")
[[ ! -e $fixture ]] || fail "$fixture exists"
BASE_PORT=${BASE_PORT:-$(free_base_port 6)}
RELEASED=$ROOT/tests/fixtures/released
# shellcheck source=tests/fixtures/released/agent.sh
. "$RELEASED/agent.sh"
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
logs=$files/$(basename "$fixture" .tar.xz)

# save NAME : the log of the running cluster.
save() {
  mkdir -p "$logs/$1"
  cp "$SYMBOLON_GENESIS" "$logs/$1/genesis"
  symbolon audit export | "$ROOT/scripts/export-to-log.py" >"$logs/$1/log"
}
# shows TEXT ARGUMENTS... : whether the JSON of a command has the text.
shows() { [[ $(symbolon "${@:2}" -o json) == *"$1"* ]]; }
fails() { if symbolon "$@"; then fail "symbolon $* succeeded"; fi; }
quiet() { "$@" 2>/dev/null; }
# approved ARGUMENTS... : proposes a command, and has the client `approver` approve it.
approved() {
  fails "$@" -o json 2>proposed.json
  symbolon approval approve "$(value proposal <proposed.json)" --identity approver
}
enrol() { symbolond init --dir new --name new --peer 127.0.0.1:$((BASE_PORT + 60)) --client 127.0.0.1:$((BASE_PORT + 61)) >enrolment; }
# replace NODE [ARGUMENTS...] : by a new one.
replace() {
  [[ -e enrolment ]] || enrol
  cp "$SYMBOLON_GENESIS" new/genesis
  symbolon member replace "$1" enrolment --id 6 --ticket ticket "${@:2}" &
  local replacing=$!
  wait_for "the ticket" 30 test -s ticket
  "$BIN/symbolond" run --config new/symbolond.toml --ticket ticket &>new/log &
  RESTARTED+=($!)
  wait $replacing
}

# The released sessions, then what they leave out.
commands() {
  start_cluster 3
  # shellcheck source=tests/fixtures/released/session.sh
  . "$RELEASED/session.sh"
  # shellcheck source=tests/fixtures/released/session-0.2.0.sh
  . "$RELEASED/session-0.2.0.sh"
  symbolon secret share app/db --with reader --revoke
  symbolon catalog remove schnorr
  symbolon backup include escrowed --cancel
  symbolon backup include escrowed
  symbolon custodian new c3
  symbolon custodian set --threshold 2 ./c*.custodian
  symbolon custodian cancel

  symbolon identity new --file approver
  symbolon client add approver --public-key approver.pub --role auditor --key '*'
  symbolon group add custodians approver
  symbolon key create master-sign --class master
  approved sign master-sign m
  symbolon sign master-sign m
  symbolon key create master-data --class master --purpose encrypt
  approved encrypt master-data m --out master.age
  symbolon encrypt master-data m --out master.age
  approved decrypt master.age --out master.plain
  approved secret put app/master --from m --key master-data
  approved secret get app/master
  symbolon key create master-tokens --class master --purpose derive
  approved derive master-tokens a/b
  approved mac master-tokens m

  refused 5 key create data
  refused 5 secret put app/db --from m --if-latest 1
  refused 5 secret rollback app/db --version 2
  refused 5 key resume data
  refused 5 custodian cancel
  refused 3 key rotate data --identity reader
  refused 3 secret delete app/db --identity reader
  symbolon key revoke secrets --reason test
  refused 5 key destroy secrets --confirm secrets
  save 02-commands
}

# deal BACKUP : begins a restore, and writes the handovers of alice and bob.
deal() {
  local fingerprint name
  fingerprint=$(symbolon restore begin --from "$1" --out invitation ${STRICT:+--strict} | sed -n 's/^fingerprint //p')
  for name in alice bob; do
    symbolon restore deal "$1" --key $name.key --invitation invitation --fingerprint "$fingerprint" --out $name.handover "${@:2}"
  done
}

# The backup of the frozen store, and its later history.
restore() {
  start_cluster 3
  tar --extract --file "$store" --strip-components 2 ./files
  deal keys.backup
  symbolon restore apply ./*.handover --history history
  symbolon restore confirm --all --except-key bip340 --except-client deriver --drop-policy paths
  symbolon audit init
  wait_for "the refresh that follows a restore" 60 quiet symbolon key rotate ed25519-mldsa65
  printf five | symbolon secret put shop/db
  save 03-restore
}

# A cluster of state version 1 is upgraded. Then come schedules, degraded operations and the replacement of a node.
upgrade() {
  make_work_directory
  mkdir "$CLUSTER"
  tar --extract --file "$ROOT/tests/fixtures/store-v3.tar.gz" --directory "$CLUSTER"
  printf 'SYMBOLON_%s\n' "GENESIS=$CLUSTER/admin/genesis" "IDENTITY=$CLUSTER/admin/identity" \
    ENDPOINTS=127.0.0.1:29411,127.0.0.1:29421,127.0.0.1:29431 >"$CLUSTER/env"
  start_nodes 3
  symbolon audit init
  if symbolon key create data --purpose encrypt; then fail "state version 1 made an encryption key"; fi
  symbolon cluster upgrade --to 2 --wait 1m
  symbolon key create data --purpose encrypt --rotate-every 10s
  symbolon key create refreshed --refresh-every 10s
  symbolon key schedule active suspend --at 5s
  # This one is skipped, because its client is gone by then.
  symbolon identity new --file leaver
  symbolon client add leaver --public-key leaver.pub --role key-admin --key '*'
  symbolon key schedule refreshed suspend --at 8s --identity leaver
  symbolon client remove leaver
  wait_for "a rotation" 90 shows '"version":2' key show data
  symbolon key policy data --rotate-every never
  wait_for "a refresh" 90 shows '"epoch":2' key show refreshed
  symbolon key policy refreshed --refresh-every never

  kill_node 3
  wait_for "a degraded key" 60 quiet symbolon key create degraded --allow-degraded
  symbolon key rotate data --allow-degraded
  symbolon key refresh refreshed --allow-degraded
  start_node 3
  wait_for "healing" 90 shows '"stale":[]' key show degraded

  symbolon key destroy revoked --confirm revoked
  replace node3
  symbolon cluster upgrade --to 3 --wait 1m
  symbolon key rotate data --post-quantum
  symbolon cluster upgrade --to 4 --wait 1m
  symbolon key reshare data --threshold 3
  save 04-upgrade
}

# The nodes start a year ahead, and state time is set back afterwards.
clock() {
  local -a library=(/usr/lib/*/faketime/libfaketimeMT.so.1)
  start_cluster 3
  symbolon audit init
  symbolon key create dated --expires 1d
  symbolon key create doomed
  symbolon key revoke doomed --reason test
  symbolon key destroy doomed --confirm doomed --in 7d
  stop_nodes
  export FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME=+1y
  LD_PRELOAD=${library[0]} start_nodes 3
  printf future | LD_PRELOAD=${library[0]} symbolon secret put app/db
  stop_nodes
  for node in 1 2 3; do start_node $node; done
  wait_for "state time to be set back" 60 symbolon cluster set-time --confirm
  wait_for "the nodes to be ready" 60 quiet symbolon key refresh dated
  symbolon key destroy doomed --cancel
  save 05-clock
}

# An attempt whose holders all hang, a destruction that falls due, and the replacement of a lost node.
deadlines() {
  local leader hanging
  start_cluster 5
  symbolon audit init
  leader=$(symbolon status -o json | sed 's/.*"leader":"node\([1-5]\)".*/\1/')
  hanging=($((leader % 5 + 1)) $(((leader + 1) % 5 + 1)))
  SYMBOLON_ENDPOINTS=$(cut -d, -f"$leader" <<<"$SYMBOLON_ENDPOINTS")
  kill -STOP "$(node_pid "${hanging[0]}")" "$(node_pid "${hanging[1]}")"
  if symbolon key create late --roster "node${hanging[0]},node${hanging[1]}"; then fail "a key was made without its holders"; fi
  kill -CONT "$(node_pid "${hanging[0]}")" "$(node_pid "${hanging[1]}")"
  wait_for "a key on all nodes" 60 quiet symbolon key create doomed
  symbolon key revoke doomed --reason test
  symbolon key destroy doomed --confirm doomed --in 5s
  wait_for "the destruction" 60 shows '"state":"destroyed"' key show doomed
  kill_node "${hanging[0]}"
  replace "node${hanging[0]}" --lost --confirm "node${hanging[0]}"
  save 06-deadlines
}

# Settings, earlier and staged versions, the backup service and deletions.
service() {
  local name rotation
  start_cluster 3
  symbolon audit init
  for name in alice bob; do symbolon custodian new $name; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon cluster settings --enable backup-data-keys
  symbolon key create data --purpose encrypt --deletion-lock on --min-deletion-wait 30d
  symbolon key create loose --purpose derive --no-backup --post-quantum
  symbolon key rotate loose --post-quantum
  symbolon key create deleted --purpose derive
  printf first | symbolon secret put db --key data
  symbolon key create ca --backup
  symbolon key policy ca --earlier-versions-sign 1y
  symbolon key rotate ca
  symbolon member unban node3
  symbolon identity new --file approver
  symbolon client add approver --public-key approver.pub --role auditor --key '*'
  symbolon group add custodians approver
  symbolon key create root --class master --backup
  symbolon backup create --out keys.backup --unattended
  fails backup run --dir folder --once
  symbolon approval approve "$(symbolon approval list -o json | grep -o '"digest":"[0-9a-f]*' | cut -d'"' -f4)" --identity approver

  symbolon cluster settings --recommended
  symbolon key rotate data &
  rotation=$!
  wait_for "a staged version" 60 shows '"staged_version":2' backup status
  symbolon backup promote data
  wait $rotation
  symbolon key rotate data &
  rotation=$!
  wait_for "a staged version" 60 shows '"staged_version":3' backup status
  wait_for "its backup" 60 symbolon backup run --dir folder --once
  wait $rotation

  fails key delete data --confirm data
  symbolon key policy data --deletion-lock off --min-deletion-wait 1d
  symbolon key delete data --confirm data --version 2
  symbolon key undelete data --version 2
  symbolon key delete deleted --confirm deleted
  fails key resume deleted
  symbolon backup run --dir folder --once
  for name in alice bob; do symbolon backup verify folder --key $name.key --out $name.receipt; done
  symbolon backup confirm ./*.receipt
  save 07-service
}

# The folder of that service.
folder() {
  start_cluster 3
  cp -a ../service/{folder,alice.key,bob.key} .
  deal folder
  symbolon restore apply ./*.handover
  symbolon restore confirm --all
  symbolon audit init
  fails key create loose
  symbolon restore release loose
  symbolon key undelete deleted
  symbolon key policy ca --earlier-versions-sign never
  symbolon key rotate data
  printf second | symbolon secret put db
  save 08-folder
}

# Tenants, mounts, the rules of secrets, keys with a parent, logins and sessions.
logins() {
  start_cluster 3
  symbolon audit init
  export XDG_CONFIG_HOME=$PWD/config
  symbolon tenant add acme
  symbolon tenant add unused
  symbolon tenant remove unused
  symbolon identity new --file app
  symbolon client add app --public-key app.pub --tenant acme --role key-admin --key '*'
  symbolon key create acme/release --identity app
  fails key create outside --identity app
  symbolon client subjects app alice@example.com
  symbolon client add app --public-key app.pub --role signer,decrypter --key '*'
  symbolon client remove-role app --role signer,decrypter --key '*'
  symbolon identity new --file app2
  symbolon client set-identity app --public-key app2.pub --overlap 1h
  symbolon key refresh acme/release --identity app
  for identity in olga olga2; do symbolon identity new --file "$identity"; done
  symbolon client add olga --public-key olga.pub --role operator
  wait_for 'the seat to move' 30 symbolon client set-identity olga --public-key olga2.pub
  symbolon identity new --file broker
  symbolon client add broker --public-key broker.pub --role broker

  start_agent --broker
  vault POST sys/mounts/apps/prod '{"type":"kv-v2","description":"Shop"}'
  vault POST apps/prod/config '{"max_versions":2}'
  vault POST apps/prod/metadata/db '{"delete_version_after":"1h","custom_metadata":{"owner":"ann"}}'
  for _ in 1 2 3; do vault POST apps/prod/data/db '{"data":{}}'; done
  vault POST sys/mounts/unused '{"type":"transit"}'
  vault DELETE sys/mounts/unused
  vault POST transit/keys/orders
  vault POST transit/hmac/orders '{"input":""}'
  vault POST auth/token/create '{"ttl":"2s"}'

  symbolon login-role add people --method oidc --broker broker --issuer https://issuer.test --audience kms --claim 'sub=*'
  symbolon login-role add pods --method kubernetes --broker broker --issuer https://kube.test --audience kms --service-account a/b
  symbolon login-role remove pods
  symbolon login-role add hosts --method approle --broker admin --tenant acme --group web --grant 'key-admin=*'
  symbolon login-role secret-id hosts web1 --out secret-id
  session() { (unset SYMBOLON_{GENESIS,IDENTITY,ENDPOINTS} && symbolon "$@"); }
  log_in() { session login --agent "http://$VAULT" --role hosts --token-file secret-id -o json; }
  log_in
  session session renew
  session key schedule acme/release suspend --at 30d
  session session end
  symbolon session revoke "$(log_in | grep -o '"id":"[^"]*' | cut -d'"' -f4)"
  log_in
  symbolon session revoke --role hosts --subject web1
  symbolon session revoke --role hosts
  symbolon login-role secret-id hosts web1 --remove
  symbolon client remove broker
  save 09-logins
}

# An import, and one that is superseded, approved and cancelled.
imports() {
  start_cluster 3
  symbolon audit init
  openssl genpkey -algorithm ed25519 -out key.pem
  fails key import ca key.pem
  symbolon cluster settings --enable key-import
  symbolon key import ca key.pem
  symbolon key rotate ca
  symbolon identity new --file approver
  symbolon client add approver --public-key approver.pub --role auditor --key '*'
  symbolon group add custodians approver
  echo '@approval("1 of custodians") forbid (principal, action == Action::"create key", resource)
    when { resource.origin == "imported" };' | symbolon policy put imports -
  approved key import abandoned key.pem
  approved key import abandoned key.pem --threshold 3
  symbolon key import abandoned --cancel
  save 10-imports
}

# An RSA key is imported, reshared, rotated and backed up.
rsa() {
  local name
  start_cluster 3
  symbolon audit init
  for name in alice bob; do symbolon custodian new $name && openssl genrsa -out $name.pem 4096; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon cluster settings --enable key-import
  symbolon key import ca alice.pem --backup
  symbolon key reshare ca --threshold 3
  symbolon key rotate ca --import bob.pem
  fails key rotate ca
  symbolon backup create --out keys.backup
  save 11-rsa
}

rsa_restore() {
  start_cluster 3
  cp ../rsa/{keys.backup,alice.key,bob.key} .
  deal keys.backup
  symbolon restore apply ./*.handover
  symbolon restore confirm --all
  symbolon audit init
  save 12-rsa-restore
}

# Mounts of the three engines, and leases that are renewed, revoked and left to expire. Needs PostgreSQL.
engines() {
  local lease
  start_cluster 3
  symbolon audit init
  start_agent
  chmod o+x "$files"
  start_postgres
  vault POST sys/mounts/pki '{"type":"pki"}'
  vault POST pki/root/generate/internal '{"common_name":"Root","key_type":"ed25519"}'
  vault POST pki/roles/web '{}'
  vault POST pki/revoke '{"serial_number":"01:02"}'
  vault POST sys/mounts/ssh '{"type":"ssh"}'
  vault POST ssh/config/ca '{"key_type":"ed25519"}'
  vault DELETE sys/mounts/ssh
  vault POST sys/mounts/db '{"type":"database"}'
  vault POST db/config/pg '{"plugin_name":"postgresql-database-plugin","allowed_roles":"*","password":"'"$PGPASSWORD"'",
    "connection_url":"postgresql://'"$PGUSER@$PGHOST:$PGPORT/$PGDATABASE"'"}'
  vault POST db/roles/app '{"db_name":"pg","creation_statements":"CREATE ROLE \"{{name}}\"","default_ttl":"3s"}'
  lease=$(vault GET db/creds/app | value lease_id)
  vault POST "sys/leases/renew/$lease" '{"increment":"1h"}'
  vault POST "sys/leases/revoke/$lease"
  vault GET db/creds/app
  has_no_lease() { ! vault LIST sys/leases/lookup/db; }
  wait_for 'the lease to expire' 30 has_no_lease
  save 13-engines
}

# The rules of state version 4: brokers, exits from a tenant, proposals that expire, and the former holders of a PRF key.
guards() {
  start_cluster 4
  symbolon audit init
  symbolon tenant add acme
  for identity in app broker; do symbolon identity new --file $identity; done
  symbolon client add app --public-key app.pub --tenant acme --role signer --key '*'
  symbolon client add broker --public-key broker.pub --role broker
  symbolon login-role add hosts --method approle --broker admin --max-ttl 1h
  symbolon login-role add hosts --method approle --broker admin --replace
  symbolon login-role assign-broker broker hosts
  fails login-role assign-broker app hosts
  fails group remove symbolon/tenant/acme app

  symbolon key create data --purpose encrypt --post-quantum --roster node1,node2,node4
  symbolon key reshare data --roster node1,node2,node3
  has_erased() { [[ $(symbolon key show data) != *node4* ]]; }
  wait_for 'the proof of erasure' 60 has_erased
  symbolon member remove node4 --lost --confirm node4
  shows prf_key_exposed_to key show data

  # A change of access that is too large for one request.
  printf '// %03000d\nforbid (principal == Client::"app", action == Action::"rotate key", resource);\n' 0 >long.cedar
  symbolon config show --out cluster.toml
  printf '[policies.long%s]\nfile = "long.cedar"\n' {1..8} >>cluster.toml
  symbolon config apply cluster.toml >/dev/null

  symbolon group add leads broker
  echo '@approval("1 of leads") forbid (principal, action == Action::"add client", resource);' | symbolon policy put dual -
  fails client add app --public-key app.pub --role auditor --key '*'
  symbolon client remove-role app --role signer --key '*'
  symbolon group remove symbolon/tenant/acme app
  save 14-guards
}

# A strict restore of an earlier state, with its steps.
strict_restore() {
  (
    start_cluster 3
    for name in alice bob; do symbolon custodian new "$name"; done
    symbolon custodian set --threshold 2 ./*.custodian
    symbolon identity new --file olga
    symbolon client add olga --public-key olga.pub --role operator
    symbolon key create paused --backup
    symbolon key create loose
    symbolon key schedule paused rotate --at 300d
    symbolon cluster settings --enable backup-require
    start_agent
    vault POST sys/mounts/db '{"type":"database"}'
    symbolon backup run --dir folder --once -o json | grep -o '"index":[0-9]*' | cut -d: -f2 >entry
    symbolon key suspend paused
    symbolon tenant add acme
    symbolon backup run --dir folder --once
  )
  start_cluster 3
  STRICT=1 deal folder --as-of "$(<entry)"
  symbolon restore apply ./*.handover
  fails restore confirm --all
  symbolon restore dismiss --all
  symbolon restore confirm --all --key paused --mount db --operator olga
  symbolon backup run --dir next --once
  save 15-strict-restore
}

# An owner, its records and its delegated sessions.
owners() {
  local role_id secret_id accessor
  start_cluster 3
  symbolon audit init
  start_agent_with_owner
  as_owner() { (cd owner && vault "$@"); }
  as_owner POST sys/policies/acl/app '{"policy":"path \"transit/*\" { policy = \"read\" }"}'
  as_owner POST sys/auth/approle '{"type":"approle"}'
  as_owner POST auth/approle/role/web '{"token_policies":"app","secret_id_num_uses":2}'
  role_id=$(as_owner GET auth/approle/role/web/role-id | value role_id)
  secret_id=$(as_owner POST auth/approle/role/web/secret-id | value secret_id)
  as_owner POST auth/approle/login '{"role_id":"'"$role_id"'","secret_id":"'"$secret_id"'"}'
  accessor=$(as_owner POST auth/token/create '{"policies":["app"],"ttl":"1h"}' | value accessor)
  as_owner POST auth/token/renew-accessor '{"accessor":"'"$accessor"'"}'
  as_owner POST auth/token/revoke-accessor '{"accessor":"'"$accessor"'"}'
  as_owner DELETE auth/approle/role/web
  symbolon client add platform --public-key owner/identity.pub --role secret-writer --secret '*'
  as_owner POST sys/policies/acl/creator '{"policy":"path \"secret/*\" { capabilities = [\"create\"] }"}'
  as_owner POST auth/token/create '{"policies":["creator"]}' | value client_token >owner/creator
  (cd owner && vault_as creator POST secret/metadata/planned '{"custom_metadata":{"team":"shop"}}')
  symbolon client remove-role platform --role delegator
  save 16-owners
}

# A PKI mount with two keys, and its stored certificates.
issuers() {
  start_cluster 3
  symbolon audit init
  start_agent
  vault POST sys/mounts/pki '{"type":"pki"}'
  vault POST pki/root/generate/internal '{"common_name":"Root","key_type":"ed25519","issuer_name":"first"}'
  vault POST pki/root/rotate/internal '{"common_name":"Next","key_type":"ed25519"}'
  vault POST pki/root/replace
  vault DELETE pki/issuer/first
  vault DELETE sys/mounts/pki
  save 17-issuers
}

# The restore of a backup file of the first format.
first_format() {
  (
    start_cluster 3
    for name in alice bob; do symbolon custodian new "$name"; done
    symbolon custodian set --threshold 2 ./*.custodian
    symbolon key create saved --backup
    symbolon backup create --old-format --out keys.backup
  )
  start_cluster 3
  deal keys.backup
  symbolon restore apply ./*.handover
  symbolon restore confirm --all
  symbolon audit init
  save 18-first-format
}

# The rules of state version 5: suspensions, a justified removal, and a replacement that takes one approval.
incident() {
  local name
  start_cluster 3
  symbolon audit init
  symbolon key create release
  symbolon cluster settings --enable client-suspension
  for name in thief approver; do symbolon identity new --file $name; done
  symbolon client add thief --public-key thief.pub --role admin
  symbolon client add approver --public-key approver.pub --role auditor --key '*'
  symbolon group add approvers admin thief approver
  symbolon report compliance --print-policy | symbolon policy put dual-control -
  fails client remove approver --identity thief
  symbolon client suspend admin --identity thief
  symbolon client suspend thief
  approved client remove thief --justification stolen
  approved client resume admin
  enrol
  approved member replace node3 enrolment --id 6
  replace node3
  save 19-incident
}

# An owner's records of state version 5, and Vault's nested mounts and sizes.
administration() {
  local secret_id labels
  start_cluster 3
  symbolon audit init
  start_agent_with_owner
  (
    cd owner
    vault POST sys/auth/approle '{"type":"approle"}'
    delegate_administration
    secret_id=$(vault_as pipeline POST auth/approle/role/builds/secret-id | value secret_id)
    vault POST auth/approle/login '{"role_id":"builds-id","secret_id":"'"$secret_id"'"}'
    vault DELETE identity/group/name/developers
    vault POST sys/config/administration '{"by_policy":false}'
  )
  symbolon cluster settings --enable strict-mounts
  vault POST sys/mounts/secret/team-a '{"type":"kv-v2"}'
  labels=$(for key in {1..64}; do printf '"%s":"%0500d",' "$key" 0; done)
  vault POST secret/team-a/metadata/application,prod '{"custom_metadata":{'"${labels%,}"'}}'
  save 20-administration
}

# RSA generations that wait, are cancelled and finish.
generated_rsa() {
  local key
  start_cluster 3
  symbolon audit init
  for key in abandoned ca waiting; do symbolon key create $key --suite rsa --bits 4096 --no-wait; done
  for key in waiting ca abandoned; do symbolon key cancel $key; done
  symbolon key create ca --suite rsa --bits 2048
  symbolon key refresh ca
  symbolon key rotate ca --bits 4096 --no-wait
  symbolon key cancel ca
  symbolon key rotate ca --no-wait
  symbolon key suspend ca
  save 21-generated-rsa
}

frozen_store() {
  mkdir -p "$logs/01-store"
  tar --extract --file "$store" --to-stdout ./admin/genesis >"$logs/01-store/genesis"
  tar --extract --file "$store" --to-stdout ./files/history | "$ROOT/scripts/export-to-log.py" >"$logs/01-store/log"
}

scenarios=("${@:3}")
(($# > 2)) || scenarios=(frozen_store commands restore upgrade clock deadlines service folder logins imports rsa rsa_restore engines guards strict_restore owners issuers first_format incident administration generated_rsa)
for scenario in "${scenarios[@]}"; do
  (mkdir "$files/$scenario" && cd "$files/$scenario" || exit; $scenario)
done
pack "$files" "$fixture" "${logs##*/}"
