#!/usr/bin/env bash
# Tests the agent with real clients and servers, which it installs beside cargo's tools.
#
#   scripts/interop.sh [--all] [PYTEST ARGUMENTS]   without --all, leaves out the tests marked `long`
#   scripts/interop.sh --install                    only installs
#
# SYMBOLON_BIN names the directory of the programs (target/debug). SYMBOLON_REQUIRE=interop fails what would be skipped.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

SERVERS=(vault=2.0.1 etcd=3.4.16 kubernetes-server=1.34.3)
REQUIREMENTS=tests/interop/requirements.txt
tools=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/interop
python=$tools/venv/bin/python
hvac=$(grep '^hvac==' "$REQUIREMENTS")

install_venv() {
  /usr/bin/python3 -m venv --without-pip "$tools/venv" &&
    /usr/bin/python3 -m pip --python "$python" install --quiet --no-compile --only-binary :all: --requirement "$REQUIREMENTS"
}

# Only the source distribution has the tests.
install_hvac() {
  rm -rf "$tools"/hvac "$tools"/hvac-*.tar.gz && mkdir "$tools/hvac"
  /usr/bin/python3 -m pip download --quiet --no-deps --no-binary hvac --dest "$tools" "$hvac" &&
    tar --extract --file "$tools"/hvac-*.tar.gz --directory "$tools/hvac" --strip-components 1
}

install_servers() {
  local conda
  conda=$(command -v micromamba || command -v conda) || { printf 'neither micromamba nor conda is on PATH\n' && return 1; }
  rm -rf "$tools/servers"
  "$conda" create --yes --quiet --prefix "$tools/servers" --override-channels --channel conda-forge "${SERVERS[@]}"
}

# provide PART VERSIONS : installs the part unless it is there in these versions. Another run may be installing it too.
provide() (
  local stamp=$tools/$1.installed
  mkdir -p "$tools" && exec 9>"$tools/$1.lock" && flock 9
  [[ ! -e $stamp || $(<"$stamp") != "$2" ]] || return 0
  printf 'installing %s\n' "$tools/$1" >&2
  rm -f "$stamp"
  "install_$1" </dev/null >&2 && printf '%s\n' "$2" >"$stamp"
)

if ! provide venv "$(<"$REQUIREMENTS")"; then
  why='its Python packages could not be installed'
  [[ ${SYMBOLON_REQUIRE:-} != *interop* ]] || { printf 'SYMBOLON_REQUIRE asks for tests/interop, but %s\n' "$why" >&2 && exit 1; }
  printf 'SKIPPED: tests/interop: %s (SYMBOLON_REQUIRE=interop makes this a failure)\n' "$why"
  exit 0
fi
# The tests that lack one of these say so.
provide hvac "$hvac" || true
provide servers "${SERVERS[*]}" || true

selection=(-m 'not long')
case ${1:-} in
  --install) exit 0 ;;
  --all) selection=() && shift ;;
esac
export PYTHONPYCACHEPREFIX=$tools/bytecode
exec "$python" -m pytest --config-file tests/interop/pytest.ini --rootdir . "${selection[@]}" "$@"
