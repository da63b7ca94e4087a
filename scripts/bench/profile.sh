#!/usr/bin/env bash
# Where the processor time of this machine goes under a load, nodes and client together, by what does the work. Needs perf (Debian's
# linux-perf) and the right to use it; hardware counters are not needed. The programs need their symbols, which those of `make dist` lack.
#
#   scripts/bench/profile.sh [LOAD] [SECONDS] [NODES]   sign, 10 seconds and 3 nodes unless told; keys take a majority of them
#
# Loads: sign (64 clients), many (32 messages in each request), alone (one client), keygen (32 at a time), refresh.
set -euo pipefail
# shellcheck source=scripts/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"
what=${1:-sign} seconds=${2:-10}
NODES=${3:-3}

# Shares of samples, percent, by the library or crate that a function is of.
sort_out() {
  perf script -i "$WORK/perf.data" -F comm,ip,sym,dso 2>/dev/null | awk '
    /^ *swapper/ { sum["idle"]++; next }
    /^ *(wal|slot)-flush/ { sum["threads that sync"]++; next }
    /kernel/ { sum["kernel"]++; next }
    /curve25519|ed25519|subtle|frost|vsss|sha2/ { sum["curve arithmetic and hashes"]++; next }
    /rocksdb/ { sum["RocksDB"]++; next }
    /h2::|hyper|tonic|http|prost|bytes::|tower/ { sum["HTTP/2 and gRPC"]++; next }
    /rustls|aws_lc/ { sum["TLS"]++; next }
    /tokio::|futures|mio::/ { sum["tokio"]++; next }
    /openraft/ { sum["openraft"]++; next }
    /symbolon_/ { sum["Symbolon itself"]++; next }
    /alloc|free|rjem|memmove|memcmp/ { sum["memory"]++; next }
    { sum["the rest"]++ }
    END { for (name in sum) printf "%6.1f %%  %s\n", 100 * sum[name] / NR, name }' | sort -rn
}

command -v perf >/dev/null || fail "this script reads the samples of perf: install linux-perf"
[[ $(readelf --sections "$BIN/symbolond") == *.symtab* ]] || fail "$BIN/symbolond has no symbols: profile the programs of \`make build\`"
start_cluster "$NODES"
symbolon key create bench >/dev/null 2>&1
symbolon bench sign --key bench --clients 16 --seconds 1 >/dev/null 2>&1
signing=(sign --key bench --seconds "$((seconds + 1))")
case $what in
  sign) begins='signing with' load=("${signing[@]}" --clients 64) ;;
  many) begins='signing with' load=("${signing[@]}" --clients 64 --messages 32) ;;
  alone) begins='signing with' load=("${signing[@]}") ;;
  keygen) begins='creating' load=(keygen --keys "$((seconds * 100))" --parallel 32 --keep) ;;
  refresh) begins='the same, with' load=(refresh --keys "$((seconds * 80))" --parallel 32 --clients 1 --seconds 1 --keep) ;;
  *) fail "sign, many, alone, keygen or refresh, not $what" ;;
esac
symbolon bench "${load[@]}" >"$WORK/report" 2>"$WORK/notes" &
bench=$!
wait_for "the load to begin" 300 grep -qs "$begins" "$WORK/notes"
perf record -q -F 999 -e cpu-clock -a -o "$WORK/perf.data" -- sleep "$seconds"
wait "$bench"
cat "$WORK/report"
sort_out
