#!/usr/bin/env bash
# The main job of Symbolon on real input: five nodes make a key that exists nowhere, and sign and encrypt real files, also when nodes
# die. Exits non-zero when any step does not hold, and always cleans up.
#
#   scripts/demo.sh          runs it with the programs in target/debug
#   scripts/demo.sh --plan   says what `make demo` will do
#   symbolon-demo            runs it with the programs that are installed beside it
set -euo pipefail
script=$(realpath "${BASH_SOURCE[0]}")
here=${script%/*}

# Nothing of the user's own cluster, profile or repository may take part.
unset "${!SYMBOLON_@}" "${!GIT_@}"
if [[ -e $here/cluster.sh ]]; then
  SYMBOLON_BIN=$here/../target/debug
  library=$here
else
  SYMBOLON_BIN=$here
  library=$here/../share/symbolon
fi

describe() {
  printf '  - start five nodes on this machine, make a 3-of-5 key named "release", sign this script and the symbolon program with it,\n'
  printf '    check the signatures with OpenSSL and OpenSSH, encrypt a file, kill nodes, sign and decrypt again, sign a git commit,\n'
  printf '    and clean up\n\n'
}

if [[ ${1:-} == --plan && $library == "$here" ]]; then
  printf 'This will\n'
  "$here/setup.sh" --plan | sed 's/^/  - /'
  printf '  - build the programs into target/debug; docs/install.md says how long the first build takes\n'
  describe
  exit 0
elif (($#)); then
  [[ $1 == --help || $1 == -h ]] || { printf 'unexpected argument %q: the demo takes none, see --help\n' "$1" >&2 && exit 2; }
  printf 'This takes no arguments, and needs no root. It will\n'
  describe
  exit 0
fi

# shellcheck source=scripts/cluster.sh
. "$library/cluster.sh"
for program in symbolond symbolon symbolon-agent; do
  [[ -x $BIN/$program ]] || fail "$BIN/$program is not there: in a checkout, run make demo"
done
for program in openssl ssh-keygen git; do
  command -v $program >/dev/null || fail "$program is not installed. On Debian: apt-get install openssl openssh-client git"
done

started=$SECONDS
number=0
step() {
  number=$((number + 1))
  printf '\n%2d. %s\n' "$number" "$*"
}
ok() { printf '    ok: %s\n' "$*"; }
# Shows a command as a person would type it, whatever its output is redirected to, and runs it.
exec 3>&1
show() {
  printf '    $ %s\n' "${*//$WORK\//}" >&3
  "$@"
}
indent() { sed 's/^/    /'; }

step "Five nodes start, each with its own directory, identity, sealed store and ports"
printf '    $ symbolond dev --nodes 5 --dir cluster\n'
start_cluster 5
cd "$WORK"
cp "$script" demo.sh
ln -s "$BIN/symbolon" symbolon
for k in 1 2 3 4 5; do printf '    node%d  process %-8s %s\n' "$k" "$(node_pid "$k")" "cluster/node$k"; done
show symbolon cluster settings --recommended >/dev/null
show symbolon status | indent
ok "all five answer"

step "A 3-of-5 key named release is made by distributed key generation: no machine ever holds it"
show symbolon key create release --threshold 3
show symbolon key export-public release --format pem >"$WORK/release.pem"
indent <"$WORK/release.pem"
show symbolon key export-public release --format ssh >"$WORK/release.pub"
ok "the public key is exported"

# sign_script NAME : demo.sh as a raw Ed25519 signature, checked by OpenSSL.
sign_script() {
  show symbolon sign release demo.sh --format raw --out "$WORK/$1"
  [[ $(wc -c <"$WORK/$1") -eq 64 ]] || fail "$1 is no raw Ed25519 signature"
  show openssl pkeyutl -verify -pubin -inkey "$WORK/release.pem" -rawin -in demo.sh -sigfile "$WORK/$1" | indent ||
    fail "OpenSSL does not accept $1"
}

step "This script is signed: an ordinary Ed25519 signature, which OpenSSL verifies"
sign_script demo.sh.sig
{ cat demo.sh && printf 'x'; } >"$WORK/changed"
if openssl pkeyutl -verify -pubin -inkey "$WORK/release.pem" -rawin -in "$WORK/changed" -sigfile "$WORK/demo.sh.sig" >/dev/null 2>&1; then
  fail "OpenSSL accepts the signature for another file"
fi
ok "OpenSSL accepts the signature, and refuses it for a changed file"

step "The symbolon program is signed in the format of OpenSSH, which ssh-keygen verifies"
printf 'release %s\n' "$(<"$WORK/release.pub")" >"$WORK/allowed_signers"
show symbolon sign release symbolon --format sshsig --namespace file --out "$WORK/symbolon.sig"
show ssh-keygen -Y verify -f "$WORK/allowed_signers" -I release -n file -s "$WORK/symbolon.sig" <symbolon | indent ||
  fail "ssh-keygen does not accept the signature"
ok "OpenSSH accepts the signature"

step "This script is encrypted under a second key, and opens only with its context"
show symbolon key create archive --purpose encrypt --threshold 3
show symbolon encrypt archive demo.sh --context team=build --out "$WORK/demo.sh.age"
status=0
show symbolon decrypt "$WORK/demo.sh.age" --context team=sales --out "$WORK/decrypted" || status=$?
((status == 6)) || fail "the exit code is $status, not 6 (verification failed)"
[[ ! -e $WORK/decrypted ]] || fail "a file was written"
ok "another context is refused, and no file is written"

step "Two nodes are killed (SIGKILL), and three of five still sign and decrypt"
kill_node 4
kill_node 5
sign_script demo.sh.sig2
show symbolon decrypt "$WORK/demo.sh.age" --context team=build --out "$WORK/decrypted"
cmp demo.sh "$WORK/decrypted" || fail "the decrypted file differs"
ok "signed and decrypted without node4 and node5"

step "A third is killed: two are fewer than three, and the answer says so within 5 seconds"
kill_node 3
printf '    $ symbolon sign release demo.sh -o json\n'
begin=${EPOCHREALTIME/[.,]/}
status=0
timeout 30 "$BIN/symbolon" sign release demo.sh -o json >"$WORK/refused.out" 2>"$WORK/refused.err" </dev/null || status=$?
took_ms=$(((${EPOCHREALTIME/[.,]/} - begin) / 1000))
indent <"$WORK/refused.err"
error=$(tr -d ' \n\t' <"$WORK/refused.err")
((status == 4)) || fail "the exit code is $status, not 4 (unavailable)"
[[ ! -s $WORK/refused.out ]] || fail "something was printed as a signature"
[[ $error == *'"code":"below_threshold"'* ]] || fail "the error is not below_threshold"
[[ $error =~ \"reachable\":2[,}] ]] || fail "the error does not say that 2 signers are reachable"
[[ $error =~ \"needed\":3[,}] ]] || fail "the error does not say that 3 signers are needed"
((took_ms < 5000)) || fail "it took $took_ms ms"
ok "exit code 4 after $took_ms ms: 2 signers reachable, 3 needed"

step "The three nodes come back, and the cluster signs again"
for k in 3 4 5; do
  printf '    $ symbolond run --config cluster/node%d/symbolond.toml &\n' "$k"
  start_node "$k"
done
wait_for "all five nodes to be reachable again" 60 reachable_with_leader 5
sign_script demo.sh.sig3
show symbolon status | indent
ok "signed again, with all five back"

step "Unmodified git signs a commit through symbolon-agent"
export SSH_AUTH_SOCK=$WORK/agent.sock GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
printf '    $ symbolon-agent --ssh agent.sock &\n'
"$BIN/symbolon-agent" --ssh "$SSH_AUTH_SOCK" 2>"$WORK/agent.log" </dev/null 3>&- &
RESTARTED+=($!)
wait_for "the agent to listen" 10 test -S "$SSH_AUTH_SOCK"
git init --quiet --initial-branch main "$WORK/repository"
cd "$WORK/repository"
git config user.name release
git config user.email release@example.org
show git config gpg.format ssh
show git config user.signingKey "$WORK/release.pub"
show git config gpg.ssh.allowedSignersFile "$WORK/allowed_signers"
show git commit --quiet --allow-empty -S -m Release || fail "git cannot sign: $(<"$WORK/agent.log")"
show git verify-commit HEAD 2>&1 | indent || fail "git does not accept the signature"
ok "git accepts the commit's signature"

printf '\nEverything held, in %d seconds.\n' "$((SECONDS - started))"
