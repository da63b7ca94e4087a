#!/usr/bin/env bash
# Freezes the files and logs of a cluster that has switched to strictness, and of one that was created strict, as the programs in
# SYMBOLON_BIN write them. A released fixture is never made again.
#
#   scripts/freeze-strict.sh FIXTURE.tar.xz
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
fixture=$(realpath "${1:?name the fixture}")
[[ ! -e $fixture ]] || fail "$fixture exists"
top=$(mktemp -d)
trap 'rm -rf "$top"' EXIT
name=$(basename "$fixture" .tar.xz)
mkdir -p "$top/$name"/{created,switched}

save_log() {
  cp "$SYMBOLON_GENESIS" genesis
  symbolon audit export --out history
  "$ROOT/scripts/export-to-log.py" <history >log
}

switched() (
  cd "$top/$name/switched"
  start_cluster 3
  symbolon audit init
  symbolon audit key -o json | jq -r .log >log-key
  symbolon identity new --strict --file admin
  symbolon client add second --public-key admin.pub --role admin
  export SYMBOLON_IDENTITY=$PWD/admin
  symbolon client remove admin
  symbolon cluster strict declare
  for node in 1 2 3; do symbolond strict-key --config "$CLUSTER/node$node/symbolond.toml"; done >keys
  symbolon cluster strict switch keys -o json | jq -r .pin >pin
  for custodian in alice bob; do symbolon custodian new $custodian --strict; done
  symbolon custodian set --threshold 2 ./*.custodian
  symbolon key create data --purpose encrypt --backup
  echo message >message
  symbolon encrypt data message --out sealed

  # A node that never starts, with its identity and ticket.
  symbolond init --strict --dir node4 --name node4 --peer 127.0.0.1:1 --client 127.0.0.1:2 >enrolment
  symbolon member add enrolment --id 4 --learner --ticket ticket
  symbolond join --dir node4 --ticket ticket --strict-pin "$(<pin)" --cluster "$(symbolon status -o json | jq -r .cluster_id)" "$SYMBOLON_GENESIS"
  symbolon member remove node4

  symbolon backup run --dir folder --once
  symbolon backup create --out keys.backup
  for custodian in alice bob; do
    for backup in folder keys.backup; do
      symbolon backup verify $backup --backup-pin "$(<pin)" --key $custodian.key --out $custodian.$backup.receipt
    done
  done
  symbolon backup confirm ./*.receipt
  save_log
)

created() (
  cd "$top/$name/created"
  make_work_directory
  start_nodes 3 --base-port "$(free_base_port 3)" --strict
  old=../switched
  symbolon restore begin --from $old/folder --out invitation -o json >begun.json
  for custodian in alice bob; do
    symbolon restore deal $old/folder --key $old/$custodian.key --backup-pin "$(<$old/pin)" --invitation invitation \
      --fingerprint "$(jq -r .fingerprint begun.json)" --out $custodian.handover
  done
  symbolon restore apply ./*.handover --backup-pin "$(<$old/pin)"
  symbolon restore confirm --all
  symbolon key show audit-log >/dev/null 2>&1 || symbolon audit init
  save_log
)

switched
created
pack "$top" "$fixture" "$name"
