#!/usr/bin/env bash
# Builds self-contained programs into target/dist, packs them as a tarball and a .deb into target/packages, and tries both outside
# the checkout. Run it through `make dist`.
#
#   scripts/dist.sh CARGO-ARGUMENTS
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

ROCKSDB_COMPILE=1 cargo build --profile dist "$@"
if [[ $(ldd target/dist/symbolond) == *librocksdb* ]]; then
  printf 'target/dist/symbolond links a shared RocksDB, which a package must not\n' >&2 && exit 1
fi

name=$(target/dist/symbolon --version | tr ' ' -)-$(uname -m)-linux
rm -rf target/stage target/packages
mkdir -p target/packages

DESTDIR=target/stage/tar scripts/install.sh target/dist /usr/local
tar --create --gzip --file "target/packages/$name.tar.gz" --directory target/stage/tar/usr \
  --sort=name --owner=0 --group=0 --numeric-owner --transform "s/^local/$name/" local

DESTDIR=target/stage/deb scripts/install.sh target/dist /usr
mv target/stage/deb/usr/share/zsh/{site-functions,vendor-completions}
gzip -9n target/stage/deb/usr/share/man/man1/*
scripts/tool.sh deb --package symbolon-node --no-build --no-strip --locked --output target/packages/

# try PREFIX
try() {
  ls "$1"/lib/systemd/system/{symbolond,symbolon-agent,symbolon-backup}.service >/dev/null
  ls "$1"/share/doc/symbolon/monitoring/{alerts.yml,dashboard.json} >/dev/null
  grep -q C_GetFunctionList "$1/lib/libsymbolon_pkcs11.so"
  scripts/smoke.sh "$1/bin"
}
unpacked=$(mktemp -d)
trap 'rm -rf "$unpacked"' EXIT
tar --extract --file "target/packages/$name.tar.gz" --directory "$unpacked"
try "$unpacked/$name"
if command -v dpkg-deb >/dev/null; then
  dpkg-deb --extract target/packages/*.deb "$unpacked"
  try "$unpacked/usr"
fi
(cd target/packages && sha256sum ./*.deb ./*.tar.gz | tee SHA256SUMS)
