#!/usr/bin/env bash
# Freezes a cluster that has one of everything, made by the programs in SYMBOLON_BIN. A released fixture is never made again.
# Needs curl, age, OpenSSH, OpenSC and PostgreSQL.
#
#   scripts/freeze-store.sh FILE.tar.xz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
# shellcheck source=tests/fixtures/released/read-state-v4.sh
. "$ROOT/tests/fixtures/released/read-state-v4.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"

# Genesis names the addresses of the nodes, and a secret that of the database, so every run of the test needs the ports 26955 to 26981.
BASE_PORT=26950
PATH=$BIN:$PATH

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
  symbolon cluster settings --enable backup-data-keys --enable key-import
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
  vault POST sys/mounts/shop '{"type":"transit"}'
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

# import KEY FILE [ARGUMENTS...]
import() {
  symbolon key import "$@" --backup
  symbolon key export-public "$1" --out "$1.pem"
  printf '%s\n' "$1" >>keys
}

imported_keys() {
  local whole=$WORK/whole.pem
  openssl genpkey -algorithm ed25519 -out "$whole"
  import imported-ed25519 "$whole"
  openssl genpkey -algorithm ec -pkeyopt group:P-256 -out "$whole"
  import imported-p256 "$whole"
  openssl genpkey -algorithm ec -pkeyopt group:secp256k1 -out "$whole"
  import imported-secp256k1 "$whole"
  openssl genpkey -algorithm ec -pkeyopt group:secp256k1 -out "$whole"
  import imported-bip340 "$whole" --suite bip340
  openssl genrsa -out "$whole" 2048
  import rsa "$whole"
  openssl genrsa -out "$whole" 2048
  symbolon key rotate rsa --import "$whole"
  openssl pkey -in "$whole" -pubout -out rsa.pem
  openssl dgst -sha256 -sign "$whole" -out rsa.raw message
  symbolon sign rsa message --rsa-scheme pss-sha256 --out - >/dev/null
  symbolon sign imported-bip340 message --taproot bip86 --out - >/dev/null
  symbolon member unban node3
}

key_versions() {
  create earlier --backup
  symbolon key export-public earlier --out earlier.pem
  symbolon key policy earlier --earlier-versions-sign 300d
  symbolon key rotate earlier

  create quantum --purpose encrypt --deletion-lock on --min-deletion-wait 30d
  symbolon encrypt quantum message --out classical.age
  symbolon key rotate quantum --post-quantum
  symbolon encrypt quantum message --out post-quantum.age
  printf quantum | symbolon secret put quantum/db --key quantum
  create quantum-tokens --purpose derive --post-quantum

  create loose --purpose encrypt --no-backup
  for key in pending staged; do create $key --purpose encrypt; done
  for key in loose pending staged; do symbolon encrypt $key message --out $key.age; done
  symbolon key delete pending --confirm pending --in 30d
}

# A master key from a ceremony, and an approval to sign with it that is not used yet.
ceremony() {
  local digest check node
  digest=$(symbolon ceremony plan master --participant admin=node1,node2,node3 --participant auditor -o json | value digest)
  symbolon ceremony confirm "$digest" --identity auditor
  check=$(symbolon ceremony run "$digest" -o json | value check_value)
  for node in node{1,2,3}; do wait_for "$node to attest" 30 symbolon ceremony attest master --node "$node" --check "$check"; done
  symbolon ceremony record master --out master.json
  symbolon approval approve "$(propose sign master message)" --identity auditor
  echo master >>keys
}

tenant_and_login_roles() {
  local name
  for name in acme acme-former broker; do symbolon identity new --file $name; done
  symbolon tenant add acme
  symbolon client add acme --public-key acme-former.pub --tenant acme --role key-admin --key '*'
  symbolon client add acme --public-key acme-former.pub --role secret-reader,secret-writer --secret '*'
  symbolon client set-identity acme --public-key acme.pub --overlap 7d
  create acme/secrets --purpose encrypt --identity acme
  printf tenant | symbolon secret put acme/db --identity acme
  symbolon client subjects auditor alice@example.com

  symbolon client add broker --public-key broker.pub --role broker
  local -a common=(--broker broker --ttl 30d --max-ttl 31d)
  local -a token=("${common[@]}" --issuer https://issuer.test --audience kms)
  symbolon login-role add hosts --method approle "${common[@]}" --tenant acme --group web \
    --grant 'key-admin=*' --grant 'encrypter=*' --grant 'decrypter=*' --grant 'secret-writer=*' --grant 'secret-reader=*'
  symbolon login-role add jobs --method jwt "${token[@]}" --claim sub=job --grant 'secret-reader=kv' --grant 'decrypter=aws/*'
  symbolon login-role add pods --method kubernetes "${token[@]}" --service-account shop/web --grant 'signer=pki/roles/web'
  symbolon login-role add people --method oidc "${token[@]}" --claim 'email=*@example.com' --subject-claim email --grant 'auditor=*'
  symbolon login-role secret-id hosts web1 --out secret-id
  symbolon login-role secret-id hosts web2 --out withdrawn.secret-id
  symbolon login-role secret-id hosts web2 --remove

  create issuer
  symbolon key export-public issuer --format jwks --out issuer.jwks
  symbolon jwt sign issuer --issuer https://issuer.test --audience kms --subject job --valid-for 30d --out job.jwt
  printf '[login]\nidentity = "broker"\n[[login.issuer]]\nurl = "https://issuer.test"\nkeys_file = "issuer.jwks"\n' >agent.toml
}

sessions() {
  local token credentials
  vault POST auth/approle/login "{\"role_id\":\"hosts\",\"secret_id\":\"$(<secret-id)\"}" | value client_token >hosts.token
  for token in jobs revoked ended; do
    vault POST auth/jwt/login "{\"role\":\"jobs\",\"jwt\":\"$(<job.jwt)\"}" | value client_token >$token.token
  done
  vault_as jobs.token POST auth/token/create '{"ttl":"24h"}' | value client_token >jobs-child.token
  vault POST auth/token/create '{"ttl":"24h"}' | value client_token >child.token
  symbolon session revoke "$(vault_as revoked.token GET auth/token/lookup-self | value accessor)"
  vault_as ended.token POST auth/token/revoke-self

  credentials=$(http "http://$AWS/" --data Action=AssumeRoleWithWebIdentity --data RoleArn=arn:aws:iam::000000000000:role/jobs \
    --data RoleSessionName=job --data DurationSeconds=43200 --data "WebIdentityToken=$(<job.jwt)")
  element() { sed "s|.*<$1>\(.*\)</$1>.*|\1|" <<<"$credentials"; }
  printf '%s:%s\n' "$(element AccessKeyId)" "$(element SecretAccessKey)" >sts.user
  element SessionToken >sts.token
  env -u SYMBOLON_GENESIS -u SYMBOLON_IDENTITY -u SYMBOLON_ENDPOINTS XDG_CONFIG_HOME="$PWD/config" \
    symbolon login --agent "http://$VAULT" --role jobs --token-file job.jwt
  # The directory of the fixture moves.
  sed -i "s|$PWD/config/symbolon/||" config/symbolon/profiles.toml

  vault_as hosts.token POST transit/keys/orders
  vault_as hosts.token POST transit/encrypt/orders '{"plaintext":"YWNtZQ=="}' | value ciphertext >acme.ciphertext
  vault_as hosts.token POST secret/data/db '{"data":{"owner":"acme"}}'
  echo acme/transit/orders >>keys
}

mounts() {
  local version
  vault POST sys/mounts/apps/prod '{"type":"kv-v2","description":"Shop"}'
  vault POST apps/prod/config '{"max_versions":2}'
  vault POST apps/prod/metadata/db '{"cas_required":true,"delete_version_after":"7200h","custom_metadata":{"owner":"ann"}}'
  for version in 0 1 2; do vault POST apps/prod/data/db "{\"options\":{\"cas\":$version},\"data\":{\"after\":$version}}"; done
  vault POST sys/mounts/cards '{"type":"transit"}'
  vault POST cards/keys/signing '{"type":"ecdsa-p256"}'
  vault POST cards/sign/signing '{"input":"aGk="}' | value signature >cards.signature
  aws CreateKey '{"KeySpec":"ECC_NIST_P256","KeyUsage":"SIGN_VERIFY"}' | value KeyId >aws.signing
  gcp POST 'keyRings/ring/cryptoKeys?cryptoKeyId=signing' '{"purpose":"ASYMMETRIC_SIGN","versionTemplate":{"algorithm":"EC_SIGN_ED25519"}}'
}

# json_text FILE : its lines as the content of a JSON string.
json_text() { sed -z 's/\n/\\n/g' "$1"; }

authorities() {
  local name
  create pki/root --suite ecdsa-p256 --backup
  vault POST sys/mounts/pki '{"type":"pki","config":{"max_lease_ttl":"87600h"}}'
  vault POST pki/root/generate/existing '{"key_ref":"pki/root","common_name":"Root","ttl":"87600h"}' | pem certificate >root.crt
  vault POST pki/config/urls '{"crl_distribution_points":"http://pki.test/crl","issuing_certificates":"http://pki.test/ca"}'
  vault POST pki/config/crl '{"expiry":"48h"}'
  vault POST pki/roles/web '{"allowed_domains":"example.org","allow_subdomains":true,"key_type":"ec","ttl":"72h","max_ttl":"96h",
    "organization":"Example","client_flag":false}'
  for name in valid revoked; do vault POST pki/issue/web "{\"common_name\":\"$name.example.org\"}" | pem certificate >$name.crt; done
  vault POST pki/revoke "{\"certificate\":\"$(json_text revoked.crt)\"}"
  vault POST pki/revoke '{"serial_number":"7a:01:02"}'

  # This CA's key is the agent's own making.
  vault POST sys/mounts/tls '{"type":"pki"}'
  vault POST tls/intermediate/generate/internal '{"common_name":"Intermediate","key_type":"ed25519"}' | pem csr >"$WORK/csr"
  vault POST pki/root/sign-intermediate "{\"csr\":\"$(json_text "$WORK/csr")\",\"ttl\":\"8760h\"}" | pem certificate >intermediate.crt
  vault POST tls/intermediate/set-signed "{\"certificate\":\"$(json_text intermediate.crt)$(json_text root.crt)\"}"
  vault POST tls/roles/any '{"allow_any_name":true,"key_type":"ed25519","ttl":"1h"}'

  create ssh/ca --backup --payload ssh-certificate --certificate user --principal '*' --option 'permit-*' --max-validity 1d
  vault POST sys/mounts/ssh '{"type":"ssh"}'
  vault POST ssh/config/ca '{"key_ref":"ssh/ca"}'
  vault POST ssh/roles/people '{"key_type":"ca","allow_user_certificates":true,"allowed_users":"deploy","default_user":"deploy",
    "ttl":"1h","max_ttl":"2h","default_extensions":{"permit-pty":""}}'
  ssh-keygen -q -t ed25519 -N '' -C '' -f "$WORK/user"
  cp "$WORK/user.pub" .
}

# The test starts an empty server, and runs `users.sql` as the engine's administrator.
database() {
  cd "$WORK"
  start_postgres
  cd "$CLUSTER/files"
  vault POST sys/mounts/db '{"type":"database"}'
  vault POST db/config/shop '{"plugin_name":"postgresql-database-plugin","allowed_roles":"app","username":"symbolon",
    "password":"'"$PGPASSWORD"'","connection_url":"postgresql://{{username}}:{{password}}@'"$PGHOST:$PGPORT"'/shop"}'
  vault POST db/rotate-root/shop
  vault POST db/roles/app '{"db_name":"shop","default_ttl":"24h","max_ttl":"48h",
    "creation_statements":"CREATE ROLE \"{{name}}\" LOGIN PASSWORD '"'{{password}}'"'"}'
  vault GET db/creds/app | value lease_id >lease
  psql -XAtq --username postgres >users.sql <<'END'
SELECT format('CREATE ROLE %I LOGIN; COMMENT ON ROLE %1$I IS %L;', rolname, shobj_description(oid, 'pg_authid'))
  FROM pg_authid WHERE rolname LIKE 'v-%';
SELECT format('ALTER ROLE symbolon PASSWORD %L;', rolpassword) FROM pg_authid WHERE rolname = 'symbolon';
END
}

# The client, and its entry in the agent's configuration.
add_owner() {
  symbolon identity new --file platform
  symbolon client add platform --public-key platform.pub --role delegator,secret-reader,secret-writer --secret 'platform/*'
  (umask 077 && openssl rand -hex 16 >platform.token)
  printf '[[client]]\nidentity = "platform"\ntoken_file = "platform.token"\ndelegator = true\n' >>agent.toml
  printf '[[client.issuer]]\nurl = "https://127.0.0.1:%d"\n' $((BASE_PORT + 6)) >>agent.toml
}

# Policies in both languages, a mount of each method with a role, and secret ids.
owner_records() {
  local name
  for name in shop billing; do as_owner POST secret/data/platform/$name "{\"data\":{\"for\":\"$name\"}}"; done
  as_owner POST sys/policies/acl/shop '{"policy":"path \"secret/data/+/shop\" { capabilities = [\"read\"] }"}'
  as_owner POST sys/policies/acl/json '{"policy":"{\"path\": {\"transit/*\": {\"capabilities\": [\"deny\"]}}}"}'
  for name in apps=approle ci=jwt pods=kubernetes staff=oidc; do as_owner POST "sys/auth/${name%=*}" "{\"type\":\"${name#*=}\"}"; done
  local tokens='"token_policies":"shop,json","token_ttl":"24h","token_max_ttl":"48h"'
  as_owner POST auth/apps/role/shop "{$tokens,\"role_id\":\"shop-id\",\"token_bound_cidrs\":\"127.0.0.0/8\"}"
  as_owner POST auth/apps/role/once "{$tokens,\"secret_id_num_uses\":2,\"secret_id_ttl\":\"24h\"}"
  for name in shop destroyed; do as_owner POST auth/apps/role/shop/secret-id '{"metadata":"{\"host\":\"web1\"}"}' | value secret_id >$name.secret-id; done
  as_owner POST auth/apps/role/shop/secret-id/destroy "{\"secret_id\":\"$(<destroyed.secret-id)\"}"
  as_owner POST auth/apps/role/once/secret-id | value secret_id >once.secret-id
  vault POST auth/apps/login "{\"role_id\":\"$(as_owner GET auth/apps/role/once/role-id | value role_id)\",\"secret_id\":\"$(<once.secret-id)\"}"

  symbolon key export-public issuer --out issuer.pem
  as_owner POST auth/ci/config "{\"jwt_validation_pubkeys\":[\"$(json_text issuer.pem)\"],\"jwt_supported_algs\":\"EdDSA\"}"
  as_owner POST auth/ci/role/shop "{$tokens,\"role_type\":\"jwt\",\"user_claim\":\"sub\",\"bound_audiences\":\"kms\",\"bound_claims\":{\"sub\":\"job\"}}"
  as_owner POST auth/pods/config "{\"kubernetes_host\":\"https://127.0.0.1:$((BASE_PORT + 6))\"}"
  as_owner POST auth/pods/role/shop "{$tokens,\"bound_service_account_names\":\"shop\",\"bound_service_account_namespaces\":\"shop\"}"
  as_owner POST auth/staff/role/shop "{$tokens,\"user_claim\":\"email\",\"allowed_redirect_uris\":\"http://localhost:8250/oidc/callback\"}"
}

delegated_tokens() {
  local token
  vault POST auth/apps/login "{\"role_id\":\"shop-id\",\"secret_id\":\"$(<shop.secret-id)\"}" | value client_token >approle.delegated
  vault POST auth/ci/login "{\"role\":\"shop\",\"jwt\":\"$(<job.jwt)\"}" | value client_token >jwt.delegated
  for token in 'created "display_name":"job","meta":{"team":"shop"}' 'periodic "period":"24h"' 'fixed "renewable":false,"no_parent":true' \
    'batch "type":"batch"' 'revoked "ttl":"24h"'; do
    as_owner POST auth/token/create "{\"policies\":[\"shop\"],${token#* }}" | value client_token >"${token%% *}.delegated"
  done
  vault_as revoked.delegated POST auth/token/revoke-self
}

# A root that was replaced and has cross-signed its successor, a revoked intermediate, and stored certificates.
issuers() {
  local name root='"key_type":"ed25519","ttl":"8760h"'
  vault POST sys/mounts/ca '{"type":"pki","config":{"max_lease_ttl":"87600h"}}'
  vault POST ca/config/cluster '{"path":"http://ca.test/v1/ca"}'
  vault POST ca/config/urls '{"enable_templating":true,"crl_distribution_points":"{{cluster_path}}/issuer/{{issuer_id}}/crl/der"}'
  vault POST ca/root/generate/internal "{$root,\"common_name\":\"Old\",\"issuer_name\":\"old\"}" | pem certificate >old-root.crt
  for name in stored=false unstored=true; do
    vault POST "ca/roles/${name%=*}" "{\"allow_any_name\":true,\"key_type\":\"ed25519\",\"ttl\":\"72h\",\"no_store\":${name#*=}}"
  done
  for name in stored stored-revoked; do
    vault POST ca/issue/stored "{\"common_name\":\"$name.example.org\"}" >"$WORK/issued"
    pem certificate <"$WORK/issued" >$name.crt
    value serial_number <"$WORK/issued" >$name.serial
  done
  vault POST ca/revoke "{\"serial_number\":\"$(<stored-revoked.serial)\"}"

  vault POST ca/intermediate/generate/internal '{"key_type":"ed25519","common_name":"Revoked"}' | pem csr >"$WORK/csr"
  vault POST ca/root/sign-intermediate "{\"csr\":\"$(json_text "$WORK/csr")\",\"ttl\":\"720h\",\"permitted_dns_domains\":\"example.org\"}" |
    pem certificate >"$WORK/intermediate"
  name=$(vault POST ca/issuers/import/cert "{\"pem_bundle\":\"$(json_text "$WORK/intermediate")\"}" | sed 's/.*"imported_issuers":\["\([^"]*\).*/\1/')
  vault POST "ca/issuer/$name" '{"issuer_name":"revoked"}'
  vault POST ca/issuer/revoked/revoke

  vault POST ca/root/rotate/internal "{$root,\"common_name\":\"New\",\"issuer_name\":\"new\",\"key_name\":\"new\"}" | pem certificate >new-root.crt
  vault POST ca/intermediate/cross-sign '{"key_ref":"new","common_name":"New"}' | pem csr >"$WORK/csr"
  vault POST ca/issuer/old/sign-intermediate "{\"csr\":\"$(json_text "$WORK/csr")\",\"ttl\":\"4380h\"}" | pem certificate >cross.crt
  vault POST ca/intermediate/set-signed "{\"certificate\":\"$(json_text cross.crt)\"}"
  vault POST ca/root/replace '{"default":"new"}'
  vault POST ca/issuer/old '{"issuer_name":"old","usage":"read-only,crl-signing","issuing_certificates":"http://ca.test/old"}'
  vault POST ca/config/auto-tidy '{"enabled":false,"tidy_cert_store":true,"safety_buffer":"48h"}'
  vault POST ca/tidy '{"tidy_cert_store":true}'
}

# A key that a program has made through PKCS#11, with its label, id and certificate.
generated_token_key() {
  local -a tool=(pkcs11-tool --module "$BIN/libsymbolon_pkcs11.so" --token-label ed25519 --label first --id 01)
  export SYMBOLON_PKCS11_SOCKET=$WORK/pkcs11.sock
  "$BIN/symbolon-agent" --pkcs11 "$SYMBOLON_PKCS11_SOCKET" --pkcs11-generate tokens/ >>"$WORK/agent.log" 2>&1 </dev/null &
  RESTARTED+=($!)
  wait_for "the module's socket" 30 test -S "$SYMBOLON_PKCS11_SOCKET"
  "${tool[@]}" --keypairgen --key-type EC:edwards25519
  symbolon x509 root "tokens/$(symbolon key list -o json | grep -o '"name":"tokens/[0-9a-f]*' | cut -d/ -f2)" --subject CN=first --out token.crt
  openssl x509 -in token.crt -outform der -out "$WORK/token.der"
  "${tool[@]}" --write-object "$WORK/token.der" --type cert
  kill -TERM "${RESTARTED[-1]}"
}

# What `symbolon connect` saves for a service and for a person. The directory of the fixture moves, so the paths become relative.
connections() {
  local -a connect=(env -u SYMBOLON_GENESIS -u SYMBOLON_IDENTITY -u SYMBOLON_ENDPOINTS XDG_CONFIG_HOME="$PWD/config"
    symbolon connect "${SYMBOLON_ENDPOINTS%%,*}" --cluster "$(symbolon status -o json | value cluster_id)" -o json)
  symbolon client add connected --role signer --key ed25519 \
    --public-key "$("${connect[@]}" --name connected --role signer=ed25519 --dir connected | value public_key)"
  sed -i "s|$PWD/||" connected/connection.env
  symbolon client add fetched --role secret-reader --secret 'shop/*' \
    --public-key "$("${connect[@]}" --name fetched --role 'secret-reader=shop/*' --save-as fetched | value public_key)"
  sed -i "s|$PWD/config/symbolon/||" config/symbolon/profiles.toml
}

# What state version 4 records of keys and logins, and a mount of KV version 1.
other_records() {
  vault POST sys/mounts/flat '{"type":"kv"}'
  for value in first second; do vault POST flat/db "{\"value\":\"$value\"}"; done
  symbolon login-role assign-broker admin people
  create moved --purpose encrypt --post-quantum
  symbolon key reshare moved --roster node1,node2 --threshold 2
}

# The cluster's file, with a change of access that is too large for one request, and waits for an approval.
proposed_configuration() {
  echo '@approval("1 of custodians") forbid (principal, action == Action::"put policy", resource);' | symbolon policy put dual -
  symbolon config show --out cluster.toml
  printf '// %03000d\nforbid (principal == Client::"deriver", action == Action::"rotate key", resource);\n' 0 >long.cedar
  printf '[policies.long%s]\nfile = "long.cedar"\n' {1..10} >>cluster.toml
  propose config apply cluster.toml >config.proposal
}

# A file, and a folder with a full snapshot and a later change. Then a version that waits for the service.
backups() {
  local name backup
  symbolon backup run --dir folder --once
  symbolon group add later signer
  symbolon backup run --dir folder --once
  symbolon backup create --out keys.backup
  for backup in keys.backup folder; do
    for name in alice bob; do symbolon backup verify $backup --key $name.key --out $name.$backup.receipt; done
    symbolon backup confirm ./*.$backup.receipt
  done
  symbolon cluster settings --recommended
  if symbolon key rotate staged --timeout 10; then fail "a version was used before its backup"; fi
  symbolon backup status -o json | grep '"staged_version":2' >/dev/null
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
symbolon audit archive create --node node1 --out usage.archive --trim
data_keys
secrets
imported_keys
key_versions
ceremony
tenant_and_login_roles
add_owner
start_agent --config agent.toml
agent_keys
sessions
mounts
authorities
database
owner_records
delegated_tokens
issuers
generated_token_key
connections
other_records
for key in ecdsa-p256 ecdsa-secp256k1; do symbolon sign $key message --out $key.sig; done
backups
proposed_configuration
symbolon audit follow --cursor uses.cursor --once >uses
symbolon monitor --state monitor.state --once

# Node 3 misses the last entries, and its share of one key.
kill_node 3 TERM
wait_for "a degraded key" 60 create_degraded
for key in ed25519 bip340 ed25519-mldsa65 ecdsa-p256 ecdsa-secp256k1 rotated degraded sshsig; do
  symbolon key export-public $key --out $key.pem
done
propose key suspend ed25519 >proposal
read_store_v4 >expected
symbolon audit export --out history
stop_agent
stop_nodes
date +%s >frozen-at

rm -f "$CLUSTER"/{env,node*/{log,pid,store/{LOG*,LOCK}}} error.json new.* kms/tls.* kms/agent.toml
pack "$CLUSTER" "$fixture"
