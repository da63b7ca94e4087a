#!/usr/bin/env bash
# Installs built programs with the demo, the manual, man pages, completions and systemd files. The result needs nothing from the checkout.
#
#   [DESTDIR=STAGE] scripts/install.sh PROGRAM-DIRECTORY PREFIX
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022
bin=${1:?usage: scripts/install.sh PROGRAM-DIRECTORY PREFIX} prefix=${2?}
root=${DESTDIR:-}$prefix
programs=("$bin"/{symbolond,symbolon,symbolon-agent,age-plugin-symbolon})
module=$bin/libsymbolon_pkcs11.so

for program in "${programs[@]}" "$module"; do
  [[ -x $program ]] || { printf '%s is missing: run "make build" first, as the user who builds\n' "$program" >&2 && exit 1; }
done
install -D -m 755 -t "$root/bin" "${programs[@]}"
install -D -m 644 -t "$root/lib" "$module"
install -m 755 scripts/demo.sh "$root/bin/symbolon-demo"
install -D -m 644 -t "$root/share/symbolon" scripts/cluster.sh

# A prebuilt RocksDB lies in the builder's home, which the service can neither read nor trust: give the node its own copy.
mapfile -t libraries < <(ldd "$bin/symbolond" | sed -n 's|.* => \(.*/symbolon-tools/.*\) (0x.*|\1|p')
if ((${#libraries[@]})); then
  install -D -m 644 -t "$root/lib/symbolon" "${libraries[@]}"
  # shellcheck disable=SC2016 # $ORIGIN is for the loader.
  "${libraries[0]%/lib/*}/bin/patchelf" --set-rpath '$ORIGIN/../lib/symbolon' "$root/bin/symbolond"
fi
"$root/bin/symbolond" --version

put() { mkdir -p "$root/${1%/*}" && cat >"$root/$1"; }
"$bin/symbolon" man --dir "$root/share/man/man1" -o json
"$bin/symbolon" completions bash | put share/bash-completion/completions/symbolon
"$bin/symbolon" completions zsh | put share/zsh/site-functions/_symbolon
"$bin/symbolon" completions fish | put share/fish/vendor_completions.d/symbolon.fish
for unit in {symbolond,symbolon-agent,symbolon-backup}.service; do
  sed "s|/usr/local/bin|$prefix/bin|g" "deploy/$unit" | put "lib/systemd/system/$unit"
done
put lib/sysusers.d/symbolon.conf <deploy/symbolon.sysusers.conf
scripts/book.sh --files | while read -r file; do install -D -m 644 "$file" "$root/share/doc/symbolon/$file"; done
install -D -m 644 -t "$root/share/doc/symbolon" LICENSE-APACHE LICENSE-MIT
install -D -m 644 -t "$root/share/doc/symbolon/config" deploy/config/*.toml
install -D -m 644 -t "$root/share/doc/symbolon/monitoring" deploy/monitoring/{alerts.yml,dashboard.json}
