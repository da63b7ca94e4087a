#!/usr/bin/env bash
# Lints the Python files and type-checks all but the tests, with tools that it installs beside cargo's.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

TOOLS=(ruff==0.17.8 mypy==2.5.0 cryptography==51.0.1 pytest==9.2.0)
target=${CARGO_HOME:-$HOME/.cargo}/symbolon-tools/python-lint

if [[ ! -e $target/installed || $(<"$target/installed") != "${TOOLS[*]}" ]]; then
  rm -rf "$target"
  /usr/bin/python3 -m pip install --quiet --only-binary :all: --target "$target" "${TOOLS[@]}"
  printf '%s\n' "${TOOLS[*]}" >"$target/installed"
fi
mapfile -t files < <(git ls-files '*.py')
# The directories below tests/interop hold tests and their fixtures.
mapfile -t typed < <(git ls-files '*.py' ':!tests/interop/*/*')
"$target/bin/ruff" check --no-cache --line-length 120 --extend-select E,I,B,UP --target-version py311 \
  --config 'src = ["tests/interop", "tests/interop/*"]' "${files[@]}"
PYTHONPATH=$target /usr/bin/python3 -m mypy --strict --cache-dir /dev/null "${typed[@]}"
