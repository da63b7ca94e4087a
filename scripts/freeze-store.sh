#!/usr/bin/env bash
# Freezes a cluster that has one of everything, made by the programs in SYMBOLON_BIN. A released fixture is never made again.
# Needs curl and age.
#
#   scripts/freeze-store.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
# shellcheck source=tests/fixtures/released/agent.sh
. "$ROOT/tests/fixtures/released/agent.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"

# Genesis names the addresses of the nodes, so every run of the test needs the ports 30910 to 30931.
BASE_PORT=30900

create() { symbolon key create "$@" && printf '%s\n' "$1" >>keys; }
# state KEY STATE : whether the first version is in it.
state() { symbolon key show "$1" -o json | grep -q "\"version\":1,\"state\":\"$2\""; }
# propose ARGUMENTS... : prints the proposal that a command waits for.
propose() { { symbolon "$@" -o json 2>&1 || (($? == 5)); } | value proposal; }

access() {
  local role name
  for role in signer key-admin auditor operator encrypter decrypter deriver digest-signer secret-{reader,writer,admin}; do
    local -a scope=(--key '*')
    [[ $role != secret-* ]] || scope=(--secret 'shop/*')
    symbolon identity new --file "$role"
    symbolon client add "$role" --public-key "$role.pub" --role "$role" "${scope[@]}"
  done
  symbolon identity new --file factor
  symbolon client credential add signer --public-key factor.pub
  symbolon group add custodians auditor
  echo '@approval("1 of custodians") forbid (principal, action == Action::"suspend key", resource)
    when { resource.name == "ed25519" };' >approvals.cedar
  echo 'forbid (principal, action == Action::"read secret", resource) when { context.path like "closed/*" };' >paths.cedar
  for name in approvals paths; do symbolon policy put $name $name.cedar; done
  symbolon class set api --max-age 400d
  for name in alice bob; do symbolon custodian new $name; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon audit init
}

signing_keys() {
  local suite key
  for suite in ed25519 bip340 ed25519-mldsa65 ecdsa-p256 ecdsa-secp256k1; do create $suite --suite $suite --backup --tag use=test; done
  for key in ed25519 bip340 ed25519-mldsa65; do symbolon sign $key message --out $key.sig; done
  create rotated --class api
  symbolon sign rotated message --out rotated.sig
  symbolon key rotate rotated
  symbolon key refresh rotated
  symbolon key schedule rotated revoke --at 300d --reason planned

  create sshsig --payload sshsig --namespace file
  create ssh-userauth --payload ssh-userauth --user git
  create ssh-certificate --payload ssh-certificate --certificate user --principal a --option b --max-validity 1d
  create x509 --payload x509 --subject CN=a --dns a --max-validity 1d --allow-crl
  create jws --payload jws --issuer a --audience b --max-validity 1d
  create dsse --payload dsse --payload-type '*' --predicate-type a
  create checkpoint --payload checkpoint --origin a
  create tls13-server --payload tls13-server

  create expired --expires 5s
  for key in suspended revoked destroyed doomed; do create $key; done
  symbolon key suspend suspended
  for key in revoked destroyed doomed; do symbolon key revoke $key --reason 'the laptop was stolen'; done
  symbolon key destroy destroyed --confirm destroyed
  symbolon key destroy doomed --confirm doomed --in 30d
  wait_for "the shares to be erased" 30 state destroyed destroyed
  wait_for "the key to expire" 30 state expired expired

  # A generation begins, and fails, if a holder hangs right after it was last heard.
  kill -STOP "$(node_pid 3)"
  if create failed --roster node1,node2,node3; then fail "a key was made without one of its holders"; fi
  kill -CONT "$(node_pid 3)"
  wait_for "all nodes to be reachable again" 30 reachable_with_leader 3
  wait_for "the generation to have failed" 30 state failed failed
  echo failed >>keys
}

data_keys() {
  local version
  create data --purpose encrypt --backup
  for version in 1 2 3; do
    ((version == 1)) || symbolon key rotate data
    symbolon encrypt data message --context tenant=a --out data-$version.age
  done
  symbolon key policy data --min-version 2
  symbolon datakey new data --out data.key --key-out data.plain
  create counted --purpose encrypt --uses 100000
  symbolon encrypt counted message --out counted.age
  create reopened --purpose encrypt
  symbolon encrypt reopened message --out reopened.age
  symbolon key revoke reopened --reason mistake
  symbolon approval approve "$(propose key reopen reopened --version 1)" --identity auditor
  create inbox --purpose agree --backup
  age --recipient "$(symbolon key export-public inbox --format age)" --output inbox.age message
  create tokens --purpose derive --backup
  symbolon key rotate tokens
}

secrets() {
  local value
  create secrets --purpose encrypt --backup
  for value in one two three four; do printf %s $value | symbolon secret put shop/db --grace 300d; done
  symbolon secret delete shop/db --version 2
  symbolon key rotate secrets
  symbolon secret rewrap --all
  for value in shared deleted; do printf %s $value | symbolon secret put shop/$value; done
  symbolon secret share shop/shared --with signer --for 300d
  symbolon secret delete shop/deleted
}

agent_keys() {
  local name version files=keyRings/ring/cryptoKeys/files
  vault POST transit/keys/orders '{"derived":true}'
  vault POST transit/encrypt/orders '{"plaintext":"dmF1bHQ=","context":"YQ=="}' | value ciphertext >vault.ciphertext
  vault POST transit/hmac/orders '{"input":"aGk="}'
  vault POST transit/keys/orders/rotate
  vault POST shop/keys/signing '{"type":"ed25519"}'
  vault POST shop/sign/signing '{"input":"aGk="}' | value signature >vault.signature
  for name in deleted again; do
    vault POST transit/keys/$name
    vault POST transit/keys/$name/config '{"deletion_allowed":true}'
    vault DELETE transit/keys/$name
  done
  vault POST transit/keys/again
  vault POST transit/encrypt/again '{"plaintext":"YWdhaW4="}' | value ciphertext >vault.again
  for version in 1 2 3; do vault POST secret/data/kv "{\"data\":{\"version\":$version}}"; done
  vault POST secret/delete/kv '{"versions":[1,2]}'
  vault POST secret/undelete/kv '{"versions":[2]}'
  vault POST secret/destroy/kv '{"versions":[2]}'

  aws CreateKey '{"Description":"invoices","Tags":[{"TagKey":"team","TagValue":"billing"}]}' | value KeyId >aws.key
  aws CreateAlias "{\"AliasName\":\"alias/billing\",\"TargetKeyId\":\"$(<aws.key)\"}"
  aws Encrypt '{"KeyId":"alias/billing","Plaintext":"YXdz","EncryptionContext":{"tenant":"a"}}' | value CiphertextBlob >aws.ciphertext
  aws CreateKey '{"KeySpec":"HMAC_384","KeyUsage":"GENERATE_VERIFY_MAC"}' | value KeyId >aws.mac
  aws CreateKey '{}' | value KeyId >aws.deleted
  aws Encrypt "{\"KeyId\":\"$(<aws.deleted)\",\"Plaintext\":\"c2F2ZWQ=\"}" | value CiphertextBlob >aws.saved
  aws ScheduleKeyDeletion "{\"KeyId\":\"$(<aws.deleted)\",\"PendingWindowInDays\":30}"

  gcp POST 'keyRings?keyRingId=ring' '{}'
  gcp POST 'keyRings/ring/cryptoKeys?cryptoKeyId=files' '{"purpose":"ENCRYPT_DECRYPT","labels":{"team":"storage"}}'
  gcp POST $files:encrypt '{"plaintext":"c2F2ZWQ="}' | value ciphertext >gcp.saved
  gcp POST $files/cryptoKeyVersions '{}'
  gcp POST $files:encrypt '{"plaintext":"Z2Nw","additionalAuthenticatedData":"YQ=="}' | value ciphertext >gcp.ciphertext
  gcp POST $files/cryptoKeyVersions/1:destroy '{}'
  printf '%s\n' orders orders/hmac shop/signing deleted again ring/files "aws/$(<aws.key)" "aws/$(<aws.deleted)" >>keys
}

create_degraded() { symbolon key create degraded --allow-degraded; }

make_work_directory
# Frequent checkpoints, so that the store has a snapshot and a Raft log whose beginning was dropped.
start_nodes 3 --base-port $BASE_PORT --checkpoint-entries 64
stop_nodes
for config in "$CLUSTER"/node*/symbolond.toml; do
  # So that the usage logs are anchored.
  printf '[audit]\nevery_seconds = 10\n' >>"$config"
done
start_nodes 3
mkdir "$CLUSTER/files"
cd "$CLUSTER/files"
echo message >message
access
signing_keys
data_keys
secrets
start_agent
agent_keys
symbolon backup create --out keys.backup
for name in alice bob; do symbolon backup verify keys.backup --key $name.key --out $name.receipt; done
symbolon backup confirm ./*.receipt

# Node 3 misses the last entries, and its share of one key.
kill_node 3 TERM
wait_for "a degraded key" 60 create_degraded
for key in ecdsa-p256 ecdsa-secp256k1; do symbolon sign $key message --out $key.sig; done
for key in ed25519 bip340 ed25519-mldsa65 ecdsa-p256 ecdsa-secp256k1 rotated degraded sshsig; do
  symbolon key export-public $key --out $key.pem
done
propose key suspend ed25519 >proposal
# shellcheck source=tests/fixtures/released/read-state-v2.sh
. "$ROOT/tests/fixtures/released/read-state-v2.sh" >expected
symbolon audit export --out history
stop_agent
stop_nodes
date +%s >frozen-at

rm -f "$CLUSTER"/{env,node*/{log,pid,store/{LOG*,LOCK}}} error.json new.sig kms/tls.* kms/agent.toml
pack "$CLUSTER" "$fixture"
