#!/usr/bin/env bash
# Writes the directories of two holders of keys with seats, their backup and their data into a fixture. A released fixture is never made again.
#
#   scripts/freeze-seats.sh FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

start_fixture "${1:-}"
symbolon key create data --purpose encrypt --quantum-threshold 2 --backup
symbolon key create tokens --purpose derive --quantum-threshold 2 --backup
symbolon key refresh data
symbolon encrypt data message --out message.age
symbolon derive tokens disk >derived
symbolon backup create --out keys.backup
stop_nodes
cp -a "$CLUSTER"/node[12] .
cp "$SYMBOLON_GENESIS" old.genesis
tar --create --gzip --file "$fixture" --owner 0 --group 0 --exclude log --exclude 'LOG*' ./*.key message message.age derived keys.backup old.genesis node[12]
