#!/usr/bin/env bash
# Tries an installation: starts a cluster, creates a key, signs, and verifies with OpenSSL.
#
#   scripts/smoke.sh PROGRAM-DIRECTORY
set -euo pipefail
SYMBOLON_BIN=$(realpath "${1:?usage: scripts/smoke.sh PROGRAM-DIRECTORY}")
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"

cd /
start_cluster 3
symbolon key create smoke
symbolon key export-public smoke --out "$WORK/smoke.pem"
sign_and_verify smoke
"$BIN/symbolon-agent" --version
"$BIN/age-plugin-symbolon" --version
