#!/usr/bin/env bash
# Whether leases expire on time. One agent in front of three nodes creates LEASES users in PostgreSQL, which are all alive at once.
# The server's log tells when the drop of each was committed.
#
#   scripts/bench/leases.sh [LEASES [SECONDS]]   by default 10,000 leases, with a lifetime that a trial run chooses
#
# Exits with 77 if Debian's PostgreSQL server is missing. `scripts/setup-tests.sh` installs it.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
leases=${1:-10000} seconds=${2:-0}
[[ $leases =~ ^[1-9][0-9]*$ && $seconds =~ ^[0-9]+$ ]] || fail 'usage: scripts/bench/leases.sh [LEASES [SECONDS]]'

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
start_postgres
# A grant to each user would not do: a table's privileges fit in one row of the catalog, which takes a few thousand.
psql -Xq -c 'CREATE TABLE orders (); CREATE ROLE readers; GRANT SELECT ON orders TO readers'
start_agent
/usr/bin/python3 "$ROOT/scripts/bench/leases.py" "$leases" "$seconds"
awk '/^VmHWM/ { printf "%-44s%11.0f MB\n", "peak resident memory of the agent", $2 * 1024 / 1e6 }' "/proc/$AGENT/status"
postgres --version
