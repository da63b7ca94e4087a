#!/usr/bin/env bash
# Whether leases expire on time. One agent in front of three nodes creates LEASES users in PostgreSQL, which are all alive at once.
# The server's log tells when the drop of each was committed.
#
#   scripts/bench/leases.sh [LEASES [SECONDS]]   by default 10,000 leases, with a lifetime that a trial run chooses
#
# Exits with 77 if Debian's PostgreSQL server is missing. `scripts/setup.sh --tests` installs it.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
leases=${1:-10000} seconds=${2:-0}
[[ $leases =~ ^[1-9][0-9]*$ && $seconds =~ ^[0-9]+$ ]] || fail 'usage: scripts/bench/leases.sh [LEASES [SECONDS]]'
programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
[[ -x $programs/postgres ]] || { printf 'PostgreSQL is missing\n' >&2 && exit 77; }
PATH=$programs:$PATH

# Starts a server with the default durability, and the database `shop` of an administrator that is no superuser.
start_postgres() {
  local -a unprivileged=()
  PGPASSWORD=$(openssl rand -hex 16)
  export PGHOST=127.0.0.1 PGPORT=$((BASE_PORT + 5)) PGPASSWORD PGUSER=postgres PGDATABASE=postgres
  mkdir postgres
  printf '%s\n' "$PGPASSWORD" >postgres/password
  if ((EUID == 0)); then
    # The server refuses to run as root.
    unprivileged=(setpriv --reuid=nobody --regid=nogroup --clear-groups)
    chown -R nobody postgres
    chmod o+x .
  fi
  "${unprivileged[@]}" initdb --no-sync --no-locale --username postgres --pwfile postgres/password --auth scram-sha-256 postgres/data >/dev/null
  "${unprivileged[@]}" postgres -D postgres/data --listen_addresses="$PGHOST" --port="$PGPORT" --unix_socket_directories= \
    --log_min_duration_statement=0 --log_line_prefix='%n %p ' >postgres.log 2>&1 </dev/null &
  RESTARTED+=($!)
  wait_for PostgreSQL 30 pg_isready --quiet
  psql -Xq -c "CREATE ROLE symbolon LOGIN CREATEROLE PASSWORD '$PGPASSWORD'" -c 'CREATE DATABASE shop OWNER symbolon'
  PGUSER=symbolon PGDATABASE=shop
  # A grant to each user would not do: a table's privileges fit in one row of the catalog, which takes a few thousand.
  psql -Xq -c 'CREATE TABLE orders (); CREATE ROLE readers; GRANT SELECT ON orders TO readers'
}

export LC_ALL=C
BASE_PORT=${BASE_PORT:-$(free_base_port 3)}
start_cluster 3
cd "$WORK"
start_postgres
start_agent
/usr/bin/python3 "$ROOT/scripts/bench/leases.py" "$leases" "$seconds"
awk '/^VmHWM/ { printf "%-44s%11.0f MB\n", "peak resident memory of the agent", $2 * 1024 / 1e6 }' "/proc/$AGENT/status"
postgres --version
