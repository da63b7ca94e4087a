#!/usr/bin/env bash
# Installs what only tests need, as root on a Debian-like system. It never fails: a test says when it is skipped.
set -euo pipefail
shopt -s nullglob

GRPCIO=1.86.1

have() { command -v "$1" >/dev/null 2>&1; }

install_packages() {
  local -a wanted=() faketime=(/usr/lib/*/faketime/libfaketimeMT.so.1) engine=(/usr/lib/*/engines-*/pkcs11.so) services=()
  local -a postgres=(/usr/lib/postgresql/*/bin/postgres)
  local service
  ((${#faketime[@]})) || wanted+=(libfaketime)
  have curl || wanted+=(curl)
  have xz || wanted+=(xz-utils)
  have age || wanted+=(age)
  have softhsm2-util || wanted+=(softhsm2)
  have swtpm || wanted+=(swtpm)
  have tpm2 || wanted+=(tpm2-tools)
  have strace || wanted+=(strace)
  have chromium || wanted+=(chromium)
  have certutil || wanted+=(libnss3-tools)
  /usr/bin/python3 -c 'import jwt, cryptography' 2>/dev/null || wanted+=(python3-jwt python3-cryptography)
  /usr/bin/python3 -c 'import pip' 2>/dev/null || wanted+=(python3-pip)
  if [[ ! -x /usr/sbin/sshd ]]; then
    # The tests start sshd over a pipe. Installing it must not open port 22.
    printf 'creating /etc/ssh/sshd_not_to_be_run, so that the SSH service stays off; remove it to run one\n' >&2
    mkdir -p /etc/ssh && touch /etc/ssh/sshd_not_to_be_run && wanted+=(openssh-server)
  fi
  have pkcs11-tool || wanted+=(opensc)
  have p11tool || wanted+=(gnutls-bin)
  have kzonesign || wanted+=(knot-dnssecutils)
  have p11-kit || wanted+=(p11-kit)
  have osslsigncode || wanted+=(osslsigncode)
  have sbsign || wanted+=(sbsigntool)
  have gpg || wanted+=(gpg)
  have gpg-agent || wanted+=(gpg-agent)
  have gnupg-pkcs11-scd || wanted+=(gnupg-pkcs11-scd)
  have rpmsign || wanted+=(rpm)
  have jarsigner || wanted+=(default-jdk-headless)
  ((${#engine[@]})) || wanted+=(libengine-pkcs11-openssl)
  # The tests start their own on loopback. Installing these must not open a port.
  for service in prometheus nginx pgbouncer knot; do
    ! PATH=$PATH:/usr/sbin have "${service/knot/knotd}" || continue
    printf 'masking %s.service, so that it stays off; unmask it to run one\n' "$service" >&2
    mkdir -p /etc/systemd/system && ln -sf /dev/null "/etc/systemd/system/$service.service"
    wanted+=("$service") services+=("$service")
  done
  if ((${#postgres[@]} == 0)); then
    # Without a database cluster, the service has nothing to start.
    local setting=/etc/postgresql-common/createcluster.d/no-main-cluster.conf
    printf 'creating %s, so that no PostgreSQL server runs; pg_createcluster makes one\n' "$setting" >&2
    mkdir -p "${setting%/*}" && printf 'create_main_cluster = false\n' >"$setting" && wanted+=(postgresql)
  fi
  ((${#wanted[@]})) || return 0
  printf 'installing with apt-get: %s\n' "${wanted[*]}" >&2
  timeout 60 apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${wanted[@]}" || return
  # Only systemd heeds the mask.
  [[ ! -d /run/systemd/system ]] || return 0
  for service in "${services[@]}"; do
    update-rc.d "$service" disable && invoke-rc.d "$service" stop
  done
}

# From PyPI, whose build has BoringSSL. Debian's uses OpenSSL, which accepts more.
install_grpcio() {
  local target=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/python
  [[ ! -d $target/grpcio-$GRPCIO.dist-info ]] || return 0
  printf 'installing grpcio %s into %s\n' "$GRPCIO" "$target" >&2
  timeout 120 /usr/bin/python3 -m pip install --quiet --upgrade --only-binary :all: --target "$target" "grpcio==$GRPCIO"
}

if ((EUID == 0)) && have apt-get; then
  install_packages </dev/null >/dev/null || printf 'the installation failed: tests that need these packages cannot run\n' >&2
  install_grpcio </dev/null >/dev/null || printf 'the installation of grpcio failed: its test cannot run\n' >&2
fi
