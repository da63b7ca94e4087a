# A cluster on loopback for the scripts beside this file: start, wait, kill, clean up. To be sourced.
# shellcheck shell=bash

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
BIN=${SYMBOLON_BIN:-$ROOT/target/release}
WORK=''    # directory of this run
CLUSTER='' # WORK/cluster
report=''  # of the last `bench`
DEV=''     # process id of `symbolond dev`
RESTARTED=() # process ids of nodes that were started again, of agents and of the slow network

symbolond() { "$BIN/symbolond" "$@"; }
symbolon() { "$BIN/symbolon" "$@"; }

fail() {
  printf '\n    FAILED: %s\n' "$*" >&2
  exit 1
}

# wait_for WHAT SECONDS COMMAND... : until the command succeeds, else fails the run.
wait_for() {
  local what=$1 end=$((SECONDS + $2))
  shift 2
  until "$@"; do
    ((SECONDS < end)) || fail "waited too long for: $what"
    sleep 0.1
  done
}

# The first port of a range in which nobody listens: node k takes the ports base+10k and base+10k+1, and base+10k+5 behind a
# slow network. An agent takes base+1 to base+3.
free_base_port() {
  local nodes=$1 base k port attempt
  for attempt in {1..50}; do
    base=$((20000 + RANDOM % 1000 * 10))
    # The frozen stores of state versions 3 and 4 can use no other ports than these.
    for port in 25950 26950; do ((base + 10 * nodes + 5 < port || base > port + 31)) || continue 2; done
    for ((k = 0; k <= nodes; k++)); do
      for port in $((base + 10 * k)) $((base + 10 * k + 1)) $((base + 10 * k + 2)) $((base + 10 * k + 3)) $((base + 10 * k + 5)); do
        if (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then continue 3; fi
      done
    done
    printf '%s\n' "$base"
    return 0
  done
  fail "no free ports found after $attempt attempts"
}

# As long as any of its threads is: the first may have ended while others still hold its files.
alive() { grep -qsv ') Z ' /proc/"$1"/task/*/stat; }
gone() { ! alive "$1"; }

# start_cluster NODES [MS] : makes everything in a new directory, starts the nodes, waits until all answer. With MS a round trip
# between two nodes takes that long. BASE_PORT fixes the ports.
start_cluster() {
  local nodes=$1 round_trip_ms=${2:-0} base
  make_work_directory
  base=${BASE_PORT:-$(free_base_port "$nodes")}
  ((round_trip_ms == 0)) || slow_network "$nodes" "$base" "$round_trip_ms"
  start_nodes "$nodes" --base-port "$base"
}

# Sets WORK and CLUSTER, and has the shell clean up when it ends.
make_work_directory() {
  WORK=$(mktemp -d "${TMPDIR:-/tmp}/symbolon.XXXXXX")
  CLUSTER=$WORK/cluster
  trap clean_up EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM
  # What the client remembers between calls stays in here too.
  export XDG_STATE_HOME=$WORK/state XDG_CONFIG_HOME=$WORK/config XDG_CACHE_HOME=$WORK/cache
}

# start_nodes NODES [ARGUMENTS...] : runs `symbolond dev` on the cluster in CLUSTER, new or not, and connects to it.
start_nodes() {
  local nodes=$1
  : >"$WORK/dev.out"
  "$BIN/symbolond" dev --nodes "$nodes" --dir "$CLUSTER" "${@:2}" >"$WORK/dev.out" 2>"$WORK/dev.err" </dev/null 3>&- &
  DEV=$!
  wait_for "$nodes nodes to answer" 60 dev_is_ready
  # shellcheck disable=SC1091
  . "$CLUSTER/env"
  export SYMBOLON_GENESIS SYMBOLON_IDENTITY SYMBOLON_ENDPOINTS
  wait_for "all $nodes nodes to be reachable and one to lead" 30 reachable_with_leader "$nodes"
}

stop_nodes() {
  kill -TERM "$DEV"
  wait "$DEV" || fail "the nodes did not stop cleanly"
  DEV=''
}

# start_agent : serves the three HTTP APIs on the ports after BASE_PORT, with the credentials in ./kms, and sets AGENT to its
# process id. tests/fixtures/released/agent.sh has the calls.
# shellcheck disable=SC2120 # Further flags are optional.
start_agent() {
  export VAULT=127.0.0.1:$((BASE_PORT + 1)) AWS=127.0.0.1:$((BASE_PORT + 2)) GCP=127.0.0.1:$((BASE_PORT + 3))
  [[ -d kms ]] || "$BIN/symbolon-agent" --init kms >/dev/null
  "$BIN/symbolon-agent" --vault "$VAULT" --aws "$AWS" --gcp "$GCP" --token-file kms/token --aws-credentials kms/aws-credentials \
    "$@" >>"$WORK/agent.log" 2>&1 </dev/null 3>&- &
  AGENT=$!
  RESTARTED+=("$AGENT")
  wait_for "the agent" 30 curl --silent --fail --noproxy '*' --output /dev/null "http://$VAULT/v1/sys/health"
}

# The same, with the owner `platform`. Its token is owner/kms/token.
start_agent_with_owner() {
  "$BIN/symbolon-agent" --init owner/kms >/dev/null
  symbolon identity new --file owner/identity
  symbolon client add platform --public-key owner/identity.pub --role delegator,signer --key '*'
  printf '[[client]]\nidentity = "identity"\ntoken_file = "kms/token"\ndelegator = true\n' >owner/agent.toml
  start_agent --config owner/agent.toml
}

stop_agent() {
  kill -TERM "$AGENT"
  wait_for "the agent to be gone" 20 gone "$AGENT"
}

# pack DIRECTORY FILE [NAME] : writes a fixture, with nothing in it that depends on this machine. The file's suffix chooses the
# compression. Only xz finds what the stores of several nodes have in common.
pack() {
  XZ_OPT=-9 tar --create --auto-compress --file "$2" --directory "$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 "${3:-.}"
}

# Has every node listen for its peers behind a proxy that carries slowly.
slow_network() {
  local nodes=$1 base=$2 round_trip_ms=$3 k
  local -a pairs=()
  "$BIN/symbolond" dev init --nodes "$nodes" --dir "$CLUSTER" --base-port "$base" >"$WORK/init.out"
  for ((k = 1; k <= nodes; k++)); do
    local advertised=127.0.0.1:$((base + 10 * k)) behind=127.0.0.1:$((base + 10 * k + 5))
    sed -i "s/^peer_bind = \"$advertised\"/peer_bind = \"$behind\"/" "$CLUSTER/node$k/symbolond.toml"
    grep -q "$behind" "$CLUSTER/node$k/symbolond.toml" || fail "node$k does not listen behind the slow network"
    pairs+=(--listen "$advertised" --to "$behind")
  done
  "$BIN/fault-proxy" --delay-ms $((round_trip_ms / 2)) "${pairs[@]}" >"$WORK/proxy.err" 2>&1 </dev/null 3>&- &
  RESTARTED+=($!)
}

dev_is_ready() {
  alive "$DEV" || fail "symbolond dev ended"
  grep -qx ready "$WORK/dev.out"
}

# JSON without its white space, so that it can be searched.
status_json() { timeout 15 "$BIN/symbolon" status -o json 2>/dev/null | tr -d ' \n\t'; }

reachable_with_leader() {
  local status count
  status=$(status_json) || return 1
  count=$(grep -o '"reachable":true' <<<"$status" | wc -l) || true
  ((count >= $1)) && grep -qE '"leader":("[^"]|[1-9])' <<<"$status"
}

# node_pid K
node_pid() { cat "$CLUSTER/node$1/pid"; }

# Those of all nodes, one on each line.
node_pids() { awk 1 "$CLUSTER"/node*/pid; }

# kill_node K [SIGNAL]
kill_node() {
  local pid
  pid=$(node_pid "$1")
  kill "-${2:-KILL}" "$pid"
  wait_for "node$1 to be gone" 10 gone "$pid"
}

start_node() {
  "$BIN/symbolond" run --config "$CLUSTER/node$1/symbolond.toml" >>"$CLUSTER/node$1/log" 2>&1 </dev/null 3>&- &
  RESTARTED+=($!)
  printf '%s\n' $! >"$CLUSTER/node$1/pid"
}

# sign_and_verify KEY : OpenSSL checks a new signature under $WORK/KEY.pem.
sign_and_verify() {
  symbolon sign "$1" "$SYMBOLON_GENESIS" --format raw --out "$WORK/signature"
  openssl pkeyutl -verify -pubin -inkey "$WORK/$1.pem" -rawin -in "$SYMBOLON_GENESIS" -sigfile "$WORK/signature"
}

all_gone() {
  local pid
  for pid in "$@"; do gone "$pid" || return 1; done
}

# Runs at every end, good or bad.
clean_up() {
  local status=$? pid log file end
  trap - EXIT
  trap '' HUP INT PIPE TERM
  set +e
  # A higher status is that of a signal, which the logs do not explain.
  if ((status != 0 && status <= 128)) && [[ -d $WORK ]]; then
    for log in "$WORK"/{dev.err,agent.log,exercise.log} "$CLUSTER"/node*/log; do
      [[ -s $log ]] && printf '\n--- the end of %s\n' "${log#"$WORK"/}" >&2 && tail -n 15 "$log" >&2
    done
  fi
  local -a pids=("${RESTARTED[@]}")
  [[ -n $DEV ]] && pids=("$DEV" "${pids[@]}")
  # Nodes that outlived their parent; the directory tells that a process is one of ours.
  for file in "$CLUSTER"/node*/pid; do
    [[ -r $file ]] && pid=$(<"$file") && grep -qaF "$CLUSTER" "/proc/$pid/cmdline" 2>/dev/null && pids+=("$pid")
  done
  if ((${#pids[@]})); then
    kill -TERM "${pids[@]}" 2>/dev/null
    end=$((SECONDS + 10))
    until all_gone "${pids[@]}" || ((SECONDS >= end)); do sleep 0.1; done
    for pid in "${pids[@]}"; do alive "$pid" && kill -KILL "$pid" 2>/dev/null; done
    wait 2>/dev/null
  fi
  [[ -n $WORK ]] && rm -rf "$WORK"
  exit "$status"
}

# timed WHAT COMMAND...
timed() {
  local what=$1 begun=${EPOCHREALTIME/[.,]/}
  shift
  "$@" >/dev/null 2>"$WORK/notes" || fail "$what: $(<"$WORK/notes")"
  printf '%-44s%8d ms\n' "$what" $(((${EPOCHREALTIME/[.,]/} - begun) / 1000))
}

# ticks PID... : their processor time so far.
ticks() {
  local pid
  for pid; do cat "/proc/$pid/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'
}

# median FILE COLUMN
median() { cut -d' ' -f"$2" "$1" | sort -g | awk '{ at[NR] = $1 } END { print (at[int((NR + 1) / 2)] + at[int(NR / 2) + 1]) / 2 }'; }

# bench BENCHMARK ARGUMENTS... : keeps its report in $report, without white space.
bench() {
  local notes=$WORK/notes
  report=$(symbolon bench "$@" -o json 2>"$notes" | tr -d ' \n') || { cat "$notes" >&2; fail "symbolon bench $*"; }
}
quietly() { symbolon "$@" >"$WORK/notes" 2>&1 || { cat "$WORK/notes" >&2; fail "symbolon $*"; }; }
# figure NAME [OBJECT] : a number of the report, or of an object in it.
figure() {
  local text=$report
  [[ -z ${2:-} ]] || text=${report#*\""$2"\":\{}
  grep -o "\"$1\":[0-9.]*" <<<"$text" | sed -n 1p | cut -d: -f2
}
# ratio A B
ratio() { awk -v a="$1" -v b="$2" 'BEGIN { printf "%.2f\n", a / b }'; }

# memory K WHEN
memory() {
  awk -v what="memory of node$1 $2" '/^VmHWM/ { most = $2 } /^VmRSS/ { printf "%-44s%8d MiB, at most %d\n", what, $2 / 1024, most / 1024 }' \
    "/proc/$(node_pid "$1")/status"
}

# start_fixture FILE : sets `fixture` to a file that does not exist yet, starts a cluster with the custodians alice and bob, and
# enters a directory that has their keys and a file `message`.
start_fixture() {
  fixture=$(realpath "${1:?name the fixture}")
  [[ ! -e $fixture ]] || fail "$fixture exists"
  start_cluster 3
  mkdir "$WORK/files"
  cd "$WORK/files" || exit
  symbolon custodian new alice
  symbolon custodian new bob
  symbolon custodian set --threshold 2 ./*.custodian
  echo message >message
}

# Starts Debian's PostgreSQL in ./postgres with the default durability, and sets the PG variables to the database `shop` of an
# administrator that is no superuser. Exits with 77 if the server is missing.
start_postgres() {
  local -a unprivileged=()
  local programs
  programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
  [[ -x $programs/postgres ]] || { printf 'PostgreSQL is missing\n' >&2 && exit 77; }
  PATH=$programs:$PATH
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
}
