#!/usr/bin/env bash
# Whether a new key costs more when there are many: the nodes' processor time and the bytes that one writes to disk, per key, in
# steps of equal size. Snapshots are due 256 times as often as by default, so 200 keys stand for 50,000. The targets: the last
# step keeps 0.8 of the first one's keys per second of processor time, and the bytes stay flat.
#
#   scripts/bench/key-growth.sh [KEYS [STEPS [ENTRIES]]]   by default 4 steps of 100 keys, and --checkpoint-entries 16
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
keys=${1:-100} steps=${2:-4} entries=${3:-16}
for number in "$keys" "$steps" "$entries"; do
  [[ $number =~ ^[1-9][0-9]*$ ]] || fail 'usage: scripts/bench/key-growth.sh [KEYS [STEPS [ENTRIES]]]'
done

written() { awk '/^write_bytes/ { print $2 }' "/proc/$(node_pid 1)/io"; }

export LC_ALL=C
make_work_directory
start_nodes 3 --base-port "${BASE_PORT:-$(free_base_port 3)}" --checkpoint-entries "$entries"
mapfile -t NODES < <(node_pids)
printf '%-16s%16s%16s%16s%16s\n' keys 'ms of 3 nodes' 'KiB of node1' 'rate / first' 'bytes / first'
for ((step = 0; step < steps; step++)); do
  time=$(ticks "${NODES[@]}") bytes=$(written)
  quietly bench keygen --keys "$keys" --parallel 8 --threshold 2 --keep
  time=$(($(ticks "${NODES[@]}") - time)) bytes=$(($(written) - bytes))
  ((bytes > 0)) || fail "the file system of $WORK does not count writes: set TMPDIR"
  : "${first_time:=$time}" "${first_bytes:=$bytes}"
  printf '%-16s%16.1f%16.1f%16s%16s\n' "$((step * keys + 1)) to $(((step + 1) * keys))" \
    "$(ratio $((1000 * time)) $(($(getconf CLK_TCK) * keys)))" "$(ratio "$bytes" $((1024 * keys)))" \
    "$(ratio "$first_time" "$time")" "$(ratio "$bytes" "$first_bytes")"
done
