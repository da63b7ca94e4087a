#!/usr/bin/env bash
# Writes a public key and a signature of every later suite, a migration statement and a backup of those keys into a fixture.
# A released fixture is never made again.
#
#   scripts/freeze-suites.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"

start_cluster 3
mkdir "$WORK/files"
cd "$WORK/files"
for name in alice bob; do symbolon custodian new "$name"; done
symbolon custodian set --threshold 2 ./*.custodian
echo message >message
for suite in ecdsa-p256 ecdsa-secp256k1 bip340 ed25519-mldsa65; do
  symbolon key create "$suite" --suite "$suite" --backup
  symbolon key export-public "$suite" --out "$suite.pem"
  symbolon sign "$suite" message --out "$suite.sig"
done
symbolon key create old
symbolon key migrate old --suite ed25519-mldsa65 --name successor --out migration.json
for key in old successor; do symbolon key export-public "$key" --out "$key.pem"; done
symbolon backup create --out keys.backup
tar --create --gzip --file "$fixture" --owner 0 --group 0 ./*.{key,pem,sig} message migration.json keys.backup
