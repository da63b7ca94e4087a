#!/usr/bin/env bash
# Builds the manual into target/book. The site has the layout of the repository, so that a relative link works in both.
#
#   scripts/book.sh            build
#   scripts/book.sh --check    also check the site, without the network
#   scripts/book.sh --files    only list the pages and the files that they link to
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# As in book.toml.
SOURCE=target/book-source
SITE=target/book

fail() { printf '%s\n' "$@" >&2 && exit 1; }

# links PAGE... : the files and folders that the pages link to, as paths from the root of the repository.
links() {
  awk '{
    folder = FILENAME; sub(/[^\/]*$/, "", folder)
    for (rest = $0; match(rest, /\]\([^)#: ]+[)#]/); rest = substr(rest, RSTART + RLENGTH)) print folder substr(rest, RSTART + 2, RLENGTH - 3)
  }' "$@" | xargs -d '\n' realpath --canonicalize-missing --no-symlinks --relative-to . | sort -u
}

# folder_page FOLDER : a page that lists a folder of the summary, as the repository does.
folder_page() {
  local file title
  printf '# %s\n\n' "$(sed -n "s|.*\[\(.*\)\]($1/index.md)|\1|p" "$SOURCE/SUMMARY.md")"
  for file in "$1"/*; do
    title=${file##*/}
    [[ $file != *.md ]] || title=$(sed -n '1s/^# //p' "$file")
    printf -- '- [%s](%s)\n' "$title" "${file##*/}"
  done
}

# manual_files : the pages, and the files that they link to, alone or by folder. The check reports what does not exist.
manual_files() {
  local path
  local -a pages
  mapfile -t pages < <(links docs/SUMMARY.md | grep '\.md$')
  links docs/SUMMARY.md "${pages[@]}" | while read -r path; do
    [[ ! -e $path || $path == ../* ]] || find "$path" -maxdepth 1 -type f
  done | sort -u
}

gather() {
  local path
  rm -rf "$SOURCE" && mkdir -p "$SOURCE"
  sed 's|](|](docs/|; s|](docs/\.\./|](|; s|/)$|/index.md)|' docs/SUMMARY.md >"$SOURCE/SUMMARY.md"
  while read -r path; do
    [[ -e $path ]] || fail "docs/SUMMARY.md lists $path, which does not exist"
    if [[ -d $path ]]; then mkdir -p "$SOURCE/$path" && folder_page "$path" >"$SOURCE/$path/index.md"; fi
  done < <(links docs/SUMMARY.md)
  manual_files | xargs -d '\n' cp --parents --target-directory "$SOURCE"
}

check() {
  local found
  found=$({ git ls-files '*.md' && find docs -name '*.md'; } | sort -u | comm -23 - <(links docs/SUMMARY.md) | sed '\|^docs/SUMMARY.md$|d')
  [[ -z $found ]] || fail 'docs/SUMMARY.md lacks these pages:' "$found"
  # A word in angle brackets is taken for a tag, and vanishes.
  [[ -z $warnings ]] || fail 'mdBook warned'
  ! found=$(grep -rE --include '*.html' -o '( src|<link [^>]*href)="[a-z]*:?//[^"]*|class="playground' "$SITE") ||
    fail 'these load from another host:' "$found"
  scripts/tool.sh lychee --offline --include-fragments --index-files index.html --no-progress "$SITE"
}

[[ $* == @(|--check|--files) ]] || fail 'usage: scripts/book.sh [--check|--files]'
if [[ $* == --files ]]; then
  manual_files && echo docs/SUMMARY.md
  exit
fi
# Installs it, so that only its own messages count as warnings.
scripts/tool.sh mdbook --version >/dev/null
gather
warnings=$(MDBOOK_LOG=warn scripts/tool.sh mdbook build 2>&1) || fail "$warnings"
[[ -z $warnings ]] || printf '%s\n' "$warnings" >&2
[[ $* != --check ]] || check
