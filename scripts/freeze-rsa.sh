#!/usr/bin/env bash
# Writes the directories of two holders of RSA keys, their backup and a signature of each into a fixture. A released fixture is never made again.
#
#   scripts/freeze-rsa.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

start_fixture "${1:-}"
symbolon cluster settings --enable key-import
symbolon key create generated --suite rsa --bits 2048 --backup
openssl genrsa 2048 | symbolon key import rotated - --backup
symbolon key rotate rotated
for key in generated rotated; do symbolon sign $key message --format raw --out $key.expected; done
symbolon backup create --out keys.backup
stop_nodes
cp -a "$CLUSTER"/node[12] .
cp "$SYMBOLON_GENESIS" old.genesis
tar --create --gzip --file "$fixture" --owner 0 --group 0 --exclude log --exclude 'LOG*' ./*.key message ./*.expected keys.backup old.genesis node[12]
