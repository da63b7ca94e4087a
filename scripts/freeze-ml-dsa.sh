#!/usr/bin/env bash
# Writes the directories of two holders of an ML-DSA key, its backup and a signature into a fixture. A released fixture is never made again.
#
#   scripts/freeze-ml-dsa.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

start_fixture "${1:-}"
symbolon cluster settings --enable ml-dsa
symbolon key create frozen --suite ml-dsa-44 --backup
symbolon key export-public frozen --format raw --out frozen.public
mv message frozen.message
symbolon sign frozen frozen.message --ml-dsa-context frozen --out frozen.sig
symbolon backup create --out keys.backup
stop_nodes
cp -a "$CLUSTER"/node[12] .
cp "$SYMBOLON_GENESIS" old.genesis
tar --create --gzip --file "$fixture" --owner 0 --group 0 --exclude log --exclude 'LOG*' ./*.key frozen.* keys.backup old.genesis node[12]
