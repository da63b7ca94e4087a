#!/usr/bin/env bash
# Writes a public key and a signature of every later suite, a migration statement and a backup of those keys into a fixture.
# A released fixture is never made again.
#
#   scripts/freeze-suites.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

start_fixture "${1:-}"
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
