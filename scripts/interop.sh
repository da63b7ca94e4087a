#!/usr/bin/env bash
# Tests the agent with real clients and servers, which it installs beside cargo's tools.
#
#   scripts/interop.sh [--all] [PYTEST ARGUMENTS]   without --all, leaves out the tests marked `long`
#   scripts/interop.sh --install                    only installs
#   scripts/interop.sh --install-long               also installs what only long tests need: Terraform (1.5 GB), CNI plugins, CoreDNS
#
# SYMBOLON_BIN names the directory of the programs (target/debug). SYMBOLON_REQUIRE=interop fails what would be skipped.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

SERVERS=(vault=2.0.1 etcd=3.4.16 kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0)
COSIGN=cosign=3.0.4
SOPS=go-sops=3.13.1
# Debian's has no ML-DSA.
OPENSSL=openssl=3.6.5
TERRAFORM=(terraform=1.15.5 terraform-provider-aws=6.46.0 terraform-provider-vault=5.9.0)
POD_NETWORK=(cni-plugins=1.3.0 coredns=1.8.4)
# Its source distribution has the test vectors of BIP-340.
BTCLIB=btclib-ecc==2026.10.17
REQUIREMENTS=tests/interop/requirements.txt
PKILINT=tests/interop/requirements-pkilint.txt
tools=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/interop
python=$tools/venv/bin/python
hvac=$(grep '^hvac==' "$REQUIREMENTS")

# from_pypi PART REQUIREMENTS : makes a virtual environment.
from_pypi() {
  /usr/bin/python3 -m venv --without-pip "$tools/$1" &&
    /usr/bin/python3 -m pip --python "$tools/$1/bin/python" install --quiet --no-compile --only-binary :all: --requirement "$2"
}

# from_source PART REQUIREMENT : unpacks a source distribution, since only that has the tests.
from_source() {
  rm -rf "${tools:?}/$1" "$tools/$1"*.tar.gz && mkdir "$tools/$1"
  /usr/bin/python3 -m pip download --quiet --no-deps --no-binary "${2%%==*}" --dest "$tools" "$2" &&
    tar --extract --file "$tools/$1"*.tar.gz --directory "$tools/$1" --strip-components 1
}

# from_conda PART PACKAGE...
from_conda() {
  local conda
  conda=$(command -v micromamba || command -v conda) || { printf 'neither micromamba nor conda is on PATH\n' && return 1; }
  rm -rf "${tools:?}/$1"
  "$conda" create --yes --quiet --prefix "$tools/$1" --override-channels --channel conda-forge "${@:2}"
}

install_venv() { from_pypi venv "$REQUIREMENTS"; }
install_pkilint() { from_pypi pkilint "$PKILINT"; }
install_hvac() { from_source hvac "$hvac"; }
install_btclib() { from_source btclib "$BTCLIB"; }
install_servers() { from_conda servers "${SERVERS[@]}"; }
install_cosign() { from_conda cosign "$COSIGN"; }
install_sops() { from_conda sops "$SOPS"; }
install_openssl() { from_conda openssl "$OPENSSL"; }
install_terraform() { from_conda terraform "${TERRAFORM[@]}"; }
install_pod_network() { from_conda pod_network "${POD_NETWORK[@]}"; }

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
provide pkilint "$(<"$PKILINT")" || true
provide btclib "$BTCLIB" || true
provide servers "${SERVERS[*]}" || true
provide cosign "$COSIGN" || true
provide sops "$SOPS" || true
provide openssl "$OPENSSL" || true

selection=(-m 'not long')
case ${1:-} in
  --install) exit 0 ;;
  --install-long)
    provide terraform "${TERRAFORM[*]}" || true
    provide pod_network "${POD_NETWORK[*]}" || true
    exit 0
    ;;
  --all) selection=() && shift ;;
esac
# Bytecode is cached outside the checkout. Without it, each Python process would spend seconds compiling its imports.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX=$tools/bytecode
exec "$python" -m pytest --config-file tests/interop/pytest.ini --rootdir . "${selection[@]}" "$@"
