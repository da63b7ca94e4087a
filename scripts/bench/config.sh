#!/usr/bin/env bash
# How long `symbolon config` takes for a large cluster on three nodes.
#
#   scripts/bench/config.sh [COUNT]   COUNT clients and keys, and a tenth as many policies; 1,000 unless told
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
count=${1:-1000}
file=cluster.toml

plan() { symbolon config plan $file || (($? == 5)); }

start_cluster 3
cd "$WORK"
quietly bench keygen --keys "$count" --parallel 64 --keep
timed 'config show' symbolon config show --out $file
{
  for ((client = 0; client < count; client++)); do
    key=$(symbolon identity new --file "client$client" 2>/dev/null)
    printf '[clients.client%d]\npublic_key = "%s"\nroles = ["signer=app%d/*", "decrypter=app%d/*"]\n' "$client" "$key" "$client" "$client"
  done
  echo '[groups]'
  for ((team = 0; team < count / 10; team++)); do
    printf 'team%d = [%s]\n' "$team" "$(seq --separator , --format '"client%g"' $((team * 10)) $((team * 10 + 9)))"
  done
  for ((team = 0; team < count / 10; team++)); do
    printf '[policies.team%d]\ntext = """forbid (principal in Group::"team%d", action == Action::"sign", resource) when { context.messages > 1 };"""\n' "$team" "$team"
  done
} >>$file

timed 'config plan, with all access new' plan
timed 'config apply' symbolon config apply $file
timed 'config plan, without a change' symbolon config plan $file
sed --in-place 's/context.messages > 1/context.messages > 2/' $file
timed 'config plan, with every policy changed' plan
timed 'config apply, likewise' symbolon config apply $file --loosen
