#!/usr/bin/env bash
# Checks this tree against every release: a rolling upgrade with both sides' clients and agents, the released client's JSON on
# today's nodes, and the libraries' API. Today's programs must be built; `make compat` does that.
#
#   scripts/compat.sh [VERSION...]   by default all releases, and then the API
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
cd "$ROOT"
. scripts/releases.sh
. tests/fixtures/released/agent.sh

NEW=$ROOT/target/debug
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}

# build_programs DIRECTORY : in a release's source.
build_programs() {
  local -a programs=(symbolond symbolon)
  [[ ! -d agent ]] || programs+=(symbolon-agent)
  cargo build --locked --workspace "${programs[@]/#/--bin=}"
  # A cdylib has no hash in its name, so the release's has replaced today's in the shared build directory.
  touch "$ROOT/agent/pkcs11/src/lib.rs"
  mkdir -p "$1.new"
  cp "${programs[@]/#/target/debug/}" "$1.new"
  rm -rf "$1" && mv "$1.new" "$1"
}

state_version() { status_json | sed -n 's/.*"state_version":\([0-9]*\).*/\1/p'; }

# A new cluster starts at the newest state version that its nodes know.
newest_state_version() (
  BIN=$NEW
  start_cluster 3
  state_version
)

# same WHAT EXPECTED ACTUAL
same() { [[ $2 == "$3" ]] || fail "$1: expected '$2', got '$3'"; }

# DKG, refresh and signing, with each node as the coordinator.
use_signing_keys() {
  local endpoint
  symbolon key create "sign$round"
  symbolon key rotate "sign$round"
  symbolon key revoke "sign$round" --reason compat
  symbolon key refresh all-nodes
  for endpoint in ${SYMBOLON_ENDPOINTS//,/ }; do
    SYMBOLON_ENDPOINTS=$endpoint sign_and_verify all-nodes
  done
  symbolon audit verify --cluster
}

# The keys need all three nodes. Whatever an earlier round encrypted, derived or stored must be read back.
use_data_keys() {
  local file endpoint
  if [[ ! -e derived ]]; then
    symbolon key create secrets --purpose encrypt --threshold 3
    symbolon key create tokens --purpose derive --threshold 3
    symbolon derive tokens a/b >derived
  fi
  symbolon key rotate secrets
  symbolon key refresh tokens
  printf %s "$round" | symbolon encrypt secrets --context tenant=a --out "$round.age"
  printf %s "$round" | symbolon secret put "round/$round"
  for endpoint in ${SYMBOLON_ENDPOINTS//,/ }; do
    same "a derived key" "$(<derived)" "$(symbolon --endpoints "$endpoint" derive tokens a/b)"
    same "a new file" "$round" "$(symbolon --endpoints "$endpoint" decrypt "$round.age" --context tenant=a)"
  done
  for file in *.age; do
    same "a file" "${file%.age}" "$(symbolon decrypt "$file" --context tenant=a)"
    same "a secret" "${file%.age}" "$(symbolon secret get "round/${file%.age}")"
  done
  symbolon key create "schnorr$round" --suite bip340
  symbolon sign "schnorr$round" derived --out signature
  symbolon verify "schnorr$round" derived signature
}

# Each API creates a key and encrypts, then decrypts what every agent before it encrypted.
use_agent() {
  local file earlier id ring=keyRings/default/cryptoKeys
  start_agent
  vault POST "transit/encrypt/vault$round" '{"plaintext":"aGk="}' | value ciphertext >"$round.vault"
  vault POST "secret/data/kv$round" '{"data":{"password":"hi"}}'
  id=$(aws CreateKey '{}' | value KeyId)
  aws CreateAlias "{\"AliasName\":\"alias/aws$round\",\"TargetKeyId\":\"$id\"}"
  aws Encrypt "{\"KeyId\":\"alias/aws$round\",\"Plaintext\":\"aGk=\"}" | value CiphertextBlob >"$round.aws"
  gcp POST "$ring?cryptoKeyId=gcp$round" '{"purpose":"ENCRYPT_DECRYPT"}'
  gcp POST "$ring/gcp$round:encrypt" '{"plaintext":"aGk="}' | value ciphertext >"$round.gcp"
  for file in *.vault; do
    earlier=${file%.vault}
    same Transit aGk= "$(vault POST "transit/decrypt/vault$earlier" "{\"ciphertext\":\"$(<"$file")\"}" | value plaintext)"
    same KV hi "$(vault GET "secret/data/kv$earlier" | value password)"
    same AWS aGk= "$(aws Decrypt "{\"KeyId\":\"alias/aws$earlier\",\"CiphertextBlob\":\"$(<"$earlier.aws")\"}" | value Plaintext)"
    same Google aGk= "$(gcp POST "$ring/gcp$earlier:decrypt" "{\"ciphertext\":\"$(<"$earlier.gcp")\"}" | value plaintext)"
  done
  stop_agent
}

# For `use_version_3`: a tenant with a login role, an RSA key as a CA, a post-quantum key, and custodians.
set_up_version_3() {
  local name
  for name in alice bob; do symbolon custodian new $name; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon cluster settings --enable key-import
  symbolon key create quantum --purpose encrypt --threshold 3 --post-quantum --backup
  openssl genrsa 2048 | symbolon key import pki/ca - --threshold 3 --backup
  symbolon tenant add acme
  symbolon key create acme/transit/orders --purpose encrypt
  symbolon identity new --file broker
  symbolon client add broker --public-key broker.pub --role broker
  symbolon login-role add hosts --method approle --broker broker --tenant acme --grant 'encrypter=*'
  symbolon login-role secret-id hosts web1 --out secret-id
  printf '[login]\nidentity = "broker"\n' >broker.toml
  start_agent
  vault POST sys/mounts/pki '{"type":"pki"}'
  vault POST pki/root/generate/existing '{"key_ref":"pki/ca","common_name":"Root"}' | pem certificate >root.crt
  vault POST pki/roles/web '{"allowed_domains":"example.org","allow_subdomains":true,"key_type":"ec","ttl":"1h"}'
  stop_agent
}

# Each release reads what the other wrote: files, tokens, revocations, and the backup service's folder.
use_version_3() {
  local file
  symbolon key rotate quantum
  printf %s "$round" | symbolon encrypt quantum --out "$round.quantum"
  for file in *.quantum; do same "a post-quantum file" "${file%.quantum}" "$(symbolon decrypt "$file")"; done
  symbolon backup run --dir folder --once
  symbolon backup verify folder --key alice.key

  start_agent --config broker.toml
  vault POST auth/approle/login "{\"role_id\":\"hosts\",\"secret_id\":\"$(<secret-id)\"}" | value client_token >"$round.token"
  for file in *.token; do vault_as "$file" POST transit/encrypt/orders '{"plaintext":"aGk="}'; done
  vault POST pki/issue/web '{"common_name":"www.example.org"}' >issued.json
  pem certificate <issued.json | openssl verify -CAfile root.crt
  vault POST pki/revoke "{\"serial_number\":\"$(value serial_number <issued.json)\"}"
  same "the revocations" "$round" "$(vault GET pki/cert/crl | pem certificate | openssl crl -noout -text | grep -c 'Serial Number')"
  if [[ $BIN == "$NEW" ]] && ((current == 3)); then
    same "a new role" true "$(vault POST pki/roles/new '{}' | grep -o '"no_store":[a-z]*' | cut -d: -f2)"
    if vault POST pki/root/rotate/internal '{"common_name":"Next"}' &>refusal; then fail "a mount gets a second key"; fi
  fi
  stop_agent
}

as_owner() { vault_as owner.bearer "$@"; }

# The client `owner`, and owner.toml for an agent that serves its token.
add_owner() {
  symbolon identity new --file owner
  symbolon client add owner --public-key owner.pub --role delegator,encrypter --key delegated
  (umask 077 && openssl rand -hex 16 >owner.bearer)
  printf '[login]\nidentity = "owner"\n[[client]]\nidentity = "owner"\ntoken_file = "owner.bearer"\n' >unmarked.toml
  { cat unmarked.toml && echo 'delegator = true'; } >owner.toml
  symbolon key create delegated --purpose encrypt
}

# For `use_version_4`: an owner, and a mount whose URLs have templates.
set_up_version_4() {
  add_owner
  start_agent --config owner.toml
  as_owner POST sys/auth/apps '{"type":"approle"}'
  vault POST sys/mounts/ca '{"type":"pki"}'
  vault POST ca/roles/web '{"allow_any_name":true,"key_type":"ed25519","ttl":"1h"}'
  stop_agent
}

# Each release reads what the other wrote: the cluster's file, policies, roles, tokens, issuers and stored certificates.
use_version_4() {
  local file secret_id
  [[ ! -e cluster.toml ]] || symbolon config apply cluster.toml
  symbolon config show >cluster.toml
  printf '[keys.stated%d]\nbackup = false\n' "$round" >>cluster.toml

  start_agent --config owner.toml
  as_owner POST "sys/policies/acl/app$round" '{"policy":"path \"transit/encrypt/*\" { capabilities = [\"update\"] }"}'
  as_owner POST "auth/apps/role/app$round" "{\"role_id\":\"id$round\",\"token_policies\":\"app$round\"}"
  secret_id=$(as_owner POST "auth/apps/role/app$round/secret-id" '{}' | value secret_id)
  printf '{"role_id":"id%d","secret_id":"%s"}' "$round" "$secret_id" >"$round.login"
  for file in *.login; do vault POST auth/apps/login "$(<"$file")" | value client_token >"$round-$file.delegated"; done
  for file in *.delegated; do
    vault_as "$file" POST transit/encrypt/delegated '{"plaintext":"aGk="}'
    if vault_as "$file" GET transit/keys/delegated &>refusal; then fail "$file has more than its policy"; fi
  done

  # The earlier issuers sign only their lists.
  for ((file = 1; file < round; file++)); do
    if vault POST "ca/issuer/root$file/issue/web" '{"common_name":"a"}' &>refusal; then fail "root$file still issues"; fi
    grep -q 'error: 400' refusal || fail "$(<refusal)"
    vault GET "ca/issuer/root$file/crl"
  done
  vault POST ca/config/urls '{"enable_templating":true,"crl_distribution_points":"http://ca.test/{{issuer_id}}"}'
  vault POST ca/root/rotate/internal "{\"common_name\":\"Root $round\",\"key_type\":\"ed25519\",\"issuer_name\":\"root$round\"}" | pem certificate >ca.crt
  vault POST "ca/issuer/root$round/issue/web" '{"common_name":"a"}' >issued.json
  pem certificate <issued.json | openssl verify -CAfile ca.crt
  value serial_number <issued.json >"$round.serial"
  for file in *.serial; do vault GET "ca/cert/$(<"$file")" | pem certificate | openssl x509 -noout -text | grep 'URI:http://ca.test/[-0-9a-f]*$'; done
  vault POST "ca/issuer/root$round" "{\"issuer_name\":\"root$round\",\"usage\":\"crl-signing\"}"
  stop_agent
}

# Both nodes of its roster sign, whichever releases they run. A restarted node first needs new set-ups at state version 3.
use_ecdsa_key() {
  symbolon sign ecdsa "$SYMBOLON_GENESIS" --format raw --out "$round.der"
  openssl dgst -sha256 -verify ecdsa.pem -signature "$round.der" "$SYMBOLON_GENESIS"
}

# At state version 2, nodes would search for their primes for minutes.
seed_primes() {
  local node
  for node in 1 2; do
    kill_node "$node" TERM
    "$NEW/seed-primes" "$CLUSTER/node$node/symbolond.toml" 4
    start_node "$node"
    wait_for "all nodes to sign" 60 all_nodes_sign
  done
}

create_ecdsa_key() {
  symbolon key create ecdsa --suite ecdsa-p256 --roster node1,node2 --threshold 2
  symbolon key export-public ecdsa --out ecdsa.pem
}

# The released programs and today's each use all that they and the cluster's state version have.
exercise() {
  local BIN=$NEW current
  printf '\n== %s\n' "$1"
  current=$(state_version)
  [[ -n $current ]] || fail "the cluster does not report its state version"
  for BIN in "$OLD" "$NEW"; do
    ((++round))
    use_signing_keys
    [[ ! -e ecdsa.pem ]] || use_ecdsa_key
    if [[ -x $BIN/symbolon-agent ]] && ((current >= 2)); then
      use_data_keys
      use_agent
    fi
    ((released < 3)) || use_version_3
    ((released < 4)) || use_version_4
  done >"$WORK/exercise.log"
}

all_nodes_answer() {
  local endpoint
  for endpoint in ${SYMBOLON_ENDPOINTS//,/ }; do
    symbolon --endpoints "$endpoint" status &>/dev/null || return 1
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
  symbolon key export-public degraded --out "$WORK/degraded.pem"
  sign_and_verify degraded
}

# A client of state version 2 still shows a key with a post-quantum version and opens its earlier ones, but cannot use the new one.
post_quantum_version() {
  local command
  "$NEW/symbolon" key rotate secrets --post-quantum
  printf new | "$NEW/symbolon" encrypt secrets --out new.pq
  symbolon key show secrets >/dev/null
  same "an earlier version" "$round" "$(symbolon decrypt "$round.age" --context tenant=a)"
  for command in 'decrypt new.pq' 'encrypt secrets new.pq --out old.pq'; do
    # shellcheck disable=SC2086 # The words of a command.
    if symbolon $command 2>refusal; then fail "the released client can $command"; fi
    grep -q 'post-quantum: upgrade this client' refusal || fail "$(<refusal)"
  done
}

# The released client lists an imported key, and signs with it.
imported_key() {
  (umask 077 && openssl genpkey -algorithm ed25519 -out whole.pem)
  openssl pkey -in whole.pem -pubout -out "$WORK/imported.pem"
  "$NEW/symbolon" cluster settings --enable key-import
  "$NEW/symbolon" key import imported whole.pem
  symbolon key list >/dev/null
  sign_and_verify imported
}

# The released client lists its keys beside an ML-DSA key, and says why it cannot use that.
ml_dsa_key() {
  "$NEW/symbolon" cluster settings --enable ml-dsa
  "$NEW/symbolon" key create lattice --suite ml-dsa-44
  symbolon key list >/dev/null
  symbolon status >/dev/null
  if symbolon sign lattice "$SYMBOLON_GENESIS" 2>refusal; then fail "the released client signs with an ML-DSA key"; fi
  grep -q 'install a newer release' refusal || fail "$(<refusal)"
}

# The released agent would not enforce policies, so it refuses delegated tokens even with their owner's identity and token file.
delegated_tokens() {
  local file role_id secret_id call=(POST transit/encrypt/delegated '{"plaintext":"aGk="}')
  BIN=$NEW add_owner
  BIN=$NEW start_agent --config owner.toml
  as_owner POST sys/policies/acl/app '{"policy":"path \"*\" { capabilities = [\"update\"] }"}'
  as_owner POST sys/auth/apps '{"type":"approle"}'
  as_owner POST auth/apps/role/app '{"token_policies":"app"}'
  role_id=$(vault_as owner.bearer GET auth/apps/role/app/role-id | value role_id)
  secret_id=$(as_owner POST auth/apps/role/app/secret-id '{}' | value secret_id)
  vault POST auth/apps/login "{\"role_id\":\"$role_id\",\"secret_id\":\"$secret_id\"}" | value client_token >login.delegated
  as_owner POST auth/token/create '{"policies":["app"]}' | value client_token >created.delegated
  as_owner POST auth/token/create '{}' | value client_token >child.bearer
  for file in *.bearer *.delegated; do vault_as "$file" "${call[@]}"; done
  stop_agent

  start_agent --config unmarked.toml
  for file in *.bearer; do vault_as "$file" "${call[@]}"; done
  for file in *.delegated; do
    if vault_as "$file" "${call[@]}" &>refusal; then fail "the released agent takes $file"; fi
    grep -q 'error: 403' refusal || fail "$(<refusal)"
  done
  stop_agent
  symbolon client list
  symbolon session list
}

# The released agent follows a rotation of the root, and refuses the mount while it has settings that this agent would ignore.
several_issuers() {
  local change issue=(POST pki/issue/web '{"common_name":"www.example.org"}')
  with_new_agent() { BIN=$NEW start_agent && vault "$@" && stop_agent; }
  with_new_agent POST pki/root/rotate/internal '{"common_name":"Next","key_type":"ed25519"}' >next.json
  with_new_agent POST pki/root/replace
  start_agent
  vault "${issue[@]}" | pem certificate | openssl verify -CAfile <(pem certificate <next.json)
  stop_agent
  for change in 'issuer/next {"issuer_name":"next","usage":"crl-signing"}' \
    'config/urls {"enable_templating":true,"crl_distribution_points":"http://ca.test/{{issuer_id}}"}'; do
    with_new_agent POST pki/issuer/next '{"issuer_name":"next"}'
    with_new_agent POST "pki/${change%% *}" "${change#* }"
    start_agent
    if vault "${issue[@]}" &>refusal; then fail "the released agent issues after $change"; fi
    grep -q 'error: 400' refusal || fail "$(<refusal)"
    stop_agent
  done
}

# The released client works until the cluster switches to strictness, and then says why it cannot.
strict_switch() (
  BIN=$NEW
  start_cluster 3
  cd "$WORK"
  local plain=$SYMBOLON_IDENTITY node
  symbolon identity new --strict --file second
  symbolon client add second --public-key second.pub --role admin
  symbolon identity new --file app
  symbolon client add app --public-key app.pub --role signer --key '*'
  symbolon key create release
  export SYMBOLON_IDENTITY=$PWD/second
  symbolon cluster strict declare
  "$OLD/symbolon" --identity "$plain" sign release app.pub --out before
  symbolon client remove admin
  for node in 1 2 3; do symbolond strict-key --config "$CLUSTER/node$node/symbolond.toml"; done >keys
  symbolon cluster strict switch keys --lock-out app
  # As on another machine, which has not seen the switch.
  if XDG_STATE_HOME=$PWD/app-state "$OLD/symbolon" --identity app sign release app.pub --out after 2>refusal; then
    fail "the released client signs in a strict cluster"
  fi
  grep -q 'strict' refusal || fail "$(<refusal)"
)

rolling_upgrade() (
  local BIN=$OLD round=0 released node version
  start_cluster 3
  cd "$WORK"
  released=$(state_version)
  symbolon audit init
  symbolon key create all-nodes --threshold 3
  symbolon key export-public all-nodes --out "$WORK/all-nodes.pem"
  ((released != 2)) || seed_primes
  ((released < 2)) || create_ecdsa_key
  ((released < 3)) || set_up_version_3 >/dev/null
  ((released < 4)) || set_up_version_4 >/dev/null
  exercise "the released nodes"
  for node in 1 2 3; do
    if symbolon cluster upgrade --to $((released + 1)) 2>refusal; then fail "the state version rose while node$node lacks it"; fi
    grep -q "not known to.*node$node" refusal || fail "$(<refusal)"
    kill_node "$node" TERM
    BIN=$NEW start_node "$node"
    wait_for "all nodes to sign" 60 all_nodes_sign
    exercise "node$node is upgraded"
  done
  same "the state version before an upgrade" "$released" "$(state_version)"
  for ((version = released + 1; version <= NEWEST; version++)); do
    symbolon cluster upgrade --to "$version" --wait 1m
    exercise "state version $version"
    same "the state version" "$version" "$(state_version)"
  done
  ((released != 2)) || post_quantum_version
  ((released != 3)) || delegated_tokens >/dev/null
  ((released != 3)) || several_issuers >/dev/null
  imported_key
  ml_dsa_key
  degraded_key
)

# released_client VERSION
released_client() {
  local mixed=$ROOT/target/compat/mixed
  mkdir -p "$mixed"
  ln -sf "$OLD/symbolon" "$NEW"/{symbolond,symbolon-agent} "$mixed"
  SYMBOLON_RELEASED_CLIENT=$1 SYMBOLON_BIN=$mixed cargo test --locked --workspace --test e2e -- released::json
}

# restore_into_released BACKUP [NODE...] : today's client restores a backup into a new cluster of the release. If nodes are named, they
# run today's release, and the released client applies the handovers.
restore_into_released() (
  BIN=$OLD BASE_PORT='' RESTARTED=()
  start_cluster 3
  BIN=$NEW
  for node in "${@:2}"; do
    kill_node "$node" TERM
    start_node "$node"
  done
  wait_for "all nodes to answer" 60 all_nodes_answer
  fingerprint=$(symbolon status -o json | value cluster_id)
  symbolon restore begin --from "$1" --out "$WORK/invitation"
  for name in alice bob; do
    symbolon restore deal "$1" --key "$name.key" --invitation "$WORK/invitation" --fingerprint "$fingerprint" --out "$WORK/$name.handover"
  done
  (($# == 1)) || BIN=$OLD
  symbolon restore apply "$WORK"/*.handover
)

# backups_into_released VERSION : today's backups restore into a cluster of the release. That of 0.2.0 refuses a client that it would
# not confine, and a post-quantum version.
backups_into_released() (
  BIN=$NEW
  start_cluster 3
  cd "$WORK"
  for name in alice bob; do symbolon custodian new "$name"; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon key create data --purpose encrypt --backup
  symbolon backup create --out plain.backup
  symbolon key rotate data --post-quantum
  # The released client reads handovers of the first format only.
  symbolon backup create --old-format --out post-quantum.backup
  symbolon tenant add acme
  symbolon identity new --file app
  symbolon client add app --public-key app.pub --tenant acme --role decrypter --key '*'
  symbolon backup create --out tenants.backup
  if [[ $1 != 0.2.0 ]]; then
    restore_into_released tenants.backup
    return
  fi
  restore_into_released plain.backup
  if restore_into_released tenants.backup 2>refusal; then fail "a tenant's client was restored without its confinement"; fi
  grep -q 'the backup has tenants' refusal || fail "$(<refusal)"
  for upgraded in '' '1 2 3'; do
    # shellcheck disable=SC2086 # A list of nodes.
    if restore_into_released post-quantum.backup $upgraded 2>refusal; then fail "a post-quantum version was restored"; fi
    grep -q 'is post-quantum' refusal || fail "$(<refusal)"
  done
)

# The model test must find the four ways in which release 0.2.0 loses data, or it proves nothing about this tree.
model_finds_losses() { SYMBOLON_BIN=$OLD SYMBOLON_MODEL_FINDS_LOSS=1 scripts/interop.sh --all tests/interop/model -k case; }

for version; do
  [[ " ${RELEASES[*]}" == *" $version-"* ]] || fail "$version is no release; there are: ${RELEASES[*]%-*}"
done
NEWEST=$(newest_state_version)
for release in "${RELEASES[@]}"; do
  (($# == 0)) || [[ " $* " == *" ${release%-*} "* ]] || continue
  printf '\n== release %s\n' "$release"
  OLD=$RELEASE_CACHE/$release/bin
  "$OLD/symbolond" --version &>/dev/null || in_release "$release" build_programs "$OLD"
  rolling_upgrade
  released_client "${release%-*}"
  strict_switch >/dev/null
  [[ $release == 0.1.0-* ]] || backups_into_released "${release%-*}" >/dev/null
  [[ $release != 0.2.0-* ]] || model_finds_losses
done
(($#)) || scripts/api.sh
printf '\ncompatible with %s, up to state version %d\n' "${*:-${RELEASES[*]%-*}}" "$NEWEST"
