#!/usr/bin/env bash
# Builds self-contained programs into target/dist, packs them as a tarball and a .deb into target/packages, and tries both outside
# the checkout. Run it through `make dist`. It leaves paths and times out of the packages.
#
#   scripts/dist.sh CARGO-ARGUMENTS
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

scripts/compiler.sh --require 'make dist'
umask 022
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)} ||
  { printf 'outside a git checkout, set SOURCE_DATE_EPOCH to the time of the release in seconds since 1970\n' >&2 && exit 1; }
export SOURCE_DATE_EPOCH LC_ALL=C

rm -rf target/stage target/packages
scripts/sbom.py target/stage/notices "$@"

# Panic messages and assertions name their source files. Those of the checkout are relative already.
remap=${CARGO_HOME:-$HOME/.cargo}=/cargo
# The standard library's are named by their installed path if the toolchain has the component rust-src.
remap_std=$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')
# jemalloc would take these from the builder's CPU and kernel. Linux maps nothing above 48 bits unless it is asked to.
export JEMALLOC_SYS_WITH_LG_VADDR=48 JEMALLOC_SYS_WITH_LG_HUGEPAGE=21
# The age crate embeds SOURCE_DATE_EPOCH, and cargo would keep that of an earlier commit.
# Flags for a target replace `build.rustflags` of .cargo/config.toml, so they repeat its `--cfg`.
SOURCE_DATE_EPOCH=0 ROCKSDB_COMPILE=1 CFLAGS=-ffile-prefix-map=$remap CXXFLAGS=-ffile-prefix-map=$remap cargo build --profile dist "$@" \
  --config "target.'cfg(all())'.rustflags = ['--cfg', 'tokio_unstable', '--remap-path-prefix=$remap', '--remap-path-prefix=$remap_std']"
if [[ $(ldd target/dist/symbolond) == *librocksdb* ]]; then
  printf 'target/dist/symbolond links a shared RocksDB, which a package must not\n' >&2 && exit 1
fi

name=$(target/dist/symbolon --version | tr ' ' -)-$(uname -m)-linux
mkdir -p target/packages
cp target/stage/notices/sbom.cdx.json "target/packages/$name.cdx.json"

# stage DIRECTORY PREFIX
stage() {
  DESTDIR=$1 scripts/install.sh target/dist "$2"
  cp target/stage/notices/* "$1$2/share/doc/symbolon"
}

stage target/stage/tar /usr/local
tar --create --gzip --file "target/packages/$name.tar.gz" --directory target/stage/tar/usr \
  --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u+rw,go=rX,a-s --transform "s/^local/$name/" local

stage target/stage/deb /usr
mv target/stage/deb/usr/share/zsh/{site-functions,vendor-completions}
gzip -9n target/stage/deb/usr/share/man/man1/*
scripts/tool.sh deb --package symbolon-node --no-build --no-strip --locked --output target/packages/

# try PREFIX
try() {
  ls "$1"/lib/systemd/system/{symbolond,symbolon-agent,symbolon-backup}.service >/dev/null
  ls "$1"/share/doc/symbolon/{docs/production.md,monitoring/{alerts.yml,dashboard.json},sbom.cdx.json,THIRD-PARTY-LICENSES} >/dev/null
  grep -q C_GetFunctionList "$1/lib/libsymbolon_pkcs11.so"
  "$1/bin/age-plugin-symbolon" --version
  (cd / && "$1/bin/symbolon-demo")
}
unpacked=$(mktemp -d)
trap 'rm -rf "$unpacked"' EXIT
tar --extract --file "target/packages/$name.tar.gz" --directory "$unpacked"
try "$unpacked/$name"
if command -v dpkg-deb >/dev/null; then
  dpkg-deb --extract target/packages/*.deb "$unpacked"
  try "$unpacked/usr"
fi
(cd target/packages && sha256sum -- *.deb *.tar.gz *.cdx.json | tee SHA256SUMS)
