#!/usr/bin/env bash
# Founds a cluster from the nodes of one or more Helm releases, and registers their agents and backup services.
# It can be repeated at any point. docs/operating/helm.md is the guide.
set -euo pipefail
shopt -s inherit_errexit

USAGE='usage: setup.sh [OPTION]... [CONTEXT/]NAMESPACE/RELEASE...

  --admin NAME=KEY|FILE  the public key of an administrator; needed to found a cluster, and can be repeated
  --config FILE          the file for "symbolon config apply"; its CLUSTER_ID is filled in, and the services are added to it
  --name NAME            the name of the cluster [default: that of the first release]
  --genesis FILE         where the genesis file is kept [default: SYMBOLON_GENESIS, or ~/.config/symbolon/genesis]
  --ticket POD=FILE      the join ticket of a node that is added later
  --wait SECONDS         how long to wait for each pod [default: 600]

Releases with the value strict=true found a strict cluster. --admin then needs the .pub file of an identity from
"symbolon identity new --strict". For a cluster that has switched to strictness later, set SYMBOLON_STRICT_PIN.'

say() { printf '%s\n' "$*" >&2; }
die() { say "setup.sh: $*" && exit 1; }

admins=() sites=() name='' config='' patience=600
genesis=${SYMBOLON_GENESIS:-${XDG_CONFIG_HOME:-$HOME/.config}/symbolon/genesis}
declare -A tickets=()
while (($#)); do
  case $1:${2:-} in
    --admin:?*=?*) admins+=(--admin "$2") && shift ;;
    --config:?*) config=$2 && shift ;;
    --name:?*) name=$2 && shift ;;
    --genesis:?*) genesis=$2 && shift ;;
    --ticket:?*=?*) tickets[${2%%=*}]=${2#*=} && shift ;;
    --wait:?*) patience=$2 && shift ;;
    --help:* | -h:*) printf '%s\n' "$USAGE" && exit ;;
    *) [[ $1 == [!-]*/?* ]] || die "$USAGE" && sites+=("$1") ;;
  esac
  shift
done
[[ ${#sites[@]} -gt 0 && $patience =~ ^[1-9][0-9]*$ ]] || die "$USAGE"
for program in kubectl symbolon symbolond symbolon-agent; do
  command -v "$program" >/dev/null || die "$program is not on PATH"
done

if [[ -n $config ]]; then
  [[ -f $config && -w $config ]] || die "$config is not a file that you can write"
  grep -q edition "$config" || die "$config is not a cluster's file in UTF-8: start from one in deploy/config"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# use [CONTEXT/]NAMESPACE/NAME : points $kubectl at the namespace, and sets $object to the name. A context may hold slashes.
use() {
  local scope=${1%/*}
  object=${1##*/}
  kubectl=(kubectl --namespace "${scope##*/}")
  [[ $scope != */* ]] || kubectl+=(--context "${scope%/*}")
}
in_pod() { "${kubectl[@]}" exec "$object" --container nodes -- "$@"; }
upload() { "${kubectl[@]}" exec --stdin "$object" --container nodes -- tee "$2" <"$1" >/dev/null; }
setting() { "${kubectl[@]}" get configmap "$object-setup" --output "jsonpath={.data.$1}"; }
# field KIND NAME KEY : prints nothing if there is no such object, and fails if that cannot be found out.
field() { "${kubectl[@]}" get "$1" "$2" --ignore-not-found --output "jsonpath={.data.$3}"; }

# await WHAT COMMAND... : repeats the command until it succeeds, and prints its output.
await() {
  local deadline=$((SECONDS + patience))
  until "${@:2}" >"$work/output" 2>"$work/error"; do
    ((SECONDS < deadline)) || die "gave up waiting for $1: $(<"$work/error")"
    sleep 1
  done
  cat "$work/output"
}

# check_genesis HOLDER TEXT : what a pod or a release already has must be the local genesis file.
check_genesis() {
  [[ -n $2 ]] || return 0
  [[ -e $genesis ]] || die "$1 already belongs to a cluster. Copy that cluster's genesis file to $genesis"
  [[ $2 == "$(<"$genesis")" ]] || die "$1 belongs to another cluster than $genesis"
}

# Runs `symbolon` here, as the administrator, through a tunnel to each node: `config` and strict clusters need a majority.
administer() (
  trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
  endpoints=''
  for pod in "${pods[@]}"; do
    use "$pod"
    tunnel=$(mktemp "$work/tunnel.XXXXXX")
    "${kubectl[@]}" port-forward --address 127.0.0.1 "pod/$object" :7401 >"$tunnel" &
    endpoints+=,$(await "a tunnel to $object" grep -Eom 1 '127\.0\.0\.1:[0-9]+' "$tunnel") || exit
  done
  symbolon --genesis "$genesis" --endpoints "${endpoints#,}" "$@"
)

# key_of CLIENT : prints the public key alone. The file of a strict identity has its opening in a further line.
key_of() { head -n 1 "$work/$1.pub"; }

# add_to_config CLIENT ROLE : states the client in the cluster's file, unless that has its identity.
add_to_config() {
  local public
  public=$(key_of "$1")
  grep -q "^[^#]*$public" "$config" && return
  ! grep -Eq "^[^#]*clients\.[\"']?$1[]\"'. ]" "$config" || die "$config has another identity for $1: its public key is $public"
  say "adding $1 to $config"
  printf '\n[clients."%s"]\npublic_key = "%s"\nroles = ["%s"]\n' "$1" "$(xargs <"$work/$1.pub")" "$2" >>"$config"
}

# Applies the cluster's file. Keys wait until the backup service has reported, and its pod has only just got its identity.
apply_config() {
  local deadline=$((SECONDS + patience))
  until administer config apply "$config" 2>"$work/error"; do
    if ! $has_backup || ((SECONDS >= deadline)) || ! grep -q 'wait for a backup service' "$work/error"; then
      cat "$work/error" >&2
      die "the cluster runs, but $config is not wholly applied"
    fi
    say 'waiting for the backup service'
    sleep 5
  done
  cat "$work/error" >&2
}

# register COMPONENT ROLE : gives the component of the current release an identity, unless it has one, and the role.
register() {
  local client=$object-$1 public strict
  strict=$(setting strict)
  public=$(field secret "$client-identity" 'identity\.pub')
  if [[ -z $public ]]; then
    # With the genesis file, a strict cluster gets a strict identity whatever the release says.
    symbolon --genesis "$genesis" identity new ${strict:+--strict} --file "$work/$client" >/dev/null 2>"$work/error" ||
      die "$(<"$work/error")"
    "${kubectl[@]}" create secret generic "$client-identity" \
      --from-file "identity=$work/$client" --from-file "identity.pub=$work/$client.pub"
  else
    base64 --decode <<<"$public" >"$work/$client.pub"
    # `config apply` would register it, and the service could never act.
    [[ -z $strict ]] || grep -q '^opening ' "$work/$client.pub" ||
      die "the Secret $client-identity holds an identity without an ML-DSA key, and the release is strict: replace it"
  fi
  if [[ -n $config ]]; then
    add_to_config "$client" "$2"
    return
  fi
  say "registering $client"
  administer client add "$client" --public-key "$work/$client.pub" --role "$2" --output json &>"$work/refusal" && return
  # An earlier run has done it, unless the name belongs to another identity.
  if ! grep -q already_exists "$work/refusal" || ! administer client list >"$work/clients" ||
    ! grep -Eq "^$client +$(key_of "$client")( |\$)" "$work/clients"; then
    die "cannot register $client: $(<"$work/refusal")"
  fi
}

# Nothing is changed until every release and every pod has been asked.
pods=() waiting=() enrolments=() strict_site=''
for site in "${sites[@]}"; do
  use "$site"
  count=$(setting nodes)
  [[ $count =~ ^[0-9]+$ ]] || die "$site has no valid number of nodes"
  recorded=$(field configmap "$object-genesis" genesis)
  check_genesis "$site" "$recorded"
  strict=$(setting strict)
  [[ -z $strict ]] || strict_site=$site
  for ((ordinal = 0; ordinal < count; ordinal++)); do pods+=("$site-$ordinal"); done
done
((${#pods[@]})) || die 'these releases have no nodes'
for pod in "${pods[@]}"; do
  use "$pod"
  say "asking $pod for its enrolment line"
  line=$(await "$pod" in_pod cat /data/node/enrolment)
  [[ $line =~ ^symbolon-node:[0-9a-f]+(\.[0-9a-f]+)?$ ]] || die "$pod has no valid enrolment line"
  enrolments+=("$line")
  installed=$(in_pod sh -c '[ ! -e /data/node/genesis ] || cat /data/node/genesis')
  check_genesis "$pod" "$installed"
  [[ -n $installed ]] || waiting+=("$pod")
  # Only the line of a strict node has a dot. A cluster that has switched has nodes of both kinds.
  if [[ ! -e $genesis && -n $strict_site && $line != *.* ]]; then
    die "$strict_site is strict, but $pod was created without strict=true: set that, and delete the pod and its claim"
  elif [[ ! -e $genesis && -z $strict_site && $line == *.* ]]; then
    die "$pod was created with strict=true: set that again, or delete the pod and its claim"
  fi
done

# The file is made here and never taken from a pod, so that no site can choose the administrators.
if [[ ! -e $genesis ]]; then
  ((${#admins[@]})) || die 'founding a cluster needs --admin'
  mkdir -p "$(dirname "$genesis")"
  symbolond genesis --name "${name:-${sites[0]##*/}}" ${strict_site:+--strict} "${admins[@]}" \
    --enrolment "${enrolments[@]}" --out "$genesis" 2>&1 | sed '/^pass this line/,$d' >&2
fi
sed -n 's/^# //p' "$genesis"
cluster=$(sed -n 's/^# cluster .* //p' "$genesis")

for pod in "${waiting[@]}"; do
  use "$pod"
  ticket=()
  if [[ -n ${tickets[$object]:-} ]]; then
    upload "${tickets[$object]}" /tmp/ticket
    ticket=(--ticket /tmp/ticket)
    [[ -z ${SYMBOLON_STRICT_PIN:-} ]] || ticket+=(--strict-pin "$SYMBOLON_STRICT_PIN")
  fi
  upload "$genesis" /tmp/genesis
  in_pod symbolond join --dir /data/node --cluster "$cluster" "${ticket[@]}" /tmp/genesis ||
    die "$pod did not join the cluster of $genesis. If the pod is new or has lost its volume, admit it and pass --ticket"
done

# Helm does not own this record, so it outlives the release and the volumes.
for site in "${sites[@]}"; do
  use "$site"
  recorded=$(field configmap "$object-genesis" genesis)
  [[ -n $recorded ]] || "${kubectl[@]}" create configmap "$object-genesis" --from-file "genesis=$genesis"
done

for pod in "${pods[@]}"; do
  use "$pod"
  say "waiting for $pod to be ready"
  await "$pod" in_pod symbolond ready --config /data/node/pod.toml >/dev/null
done

if [[ -n $config ]]; then
  sed -E "s/^([[:space:]]*cluster[[:space:]]*=[[:space:]]*[\"'])CLUSTER_ID/\\1$cluster/" "$config" >"$work/config"
  grep -qi "$cluster" "$work/config" || die "$config names another cluster: this one has the id $cluster"
  if ! cmp -s "$work/config" "$config"; then
    cp -p "$config" "$config.new"
    cat "$work/config" >"$config.new"
    mv "$config.new" "$config"
  fi
fi

has_backup=false
for site in "${sites[@]}"; do
  use "$site"
  agent=$(setting agent)
  backup=$(setting backup)
  hosts=$(setting hosts)
  certificate=$(field secret "$object-agent-tls" 'tls\.crt')
  if [[ -n $hosts && -z $certificate ]]; then
    symbolon-agent --init "$work/$object.tls" --host "$hosts" 2>"$work/error" || die "$(<"$work/error")"
    "${kubectl[@]}" create secret tls "$object-agent-tls" --cert "$work/$object.tls/tls.crt" --key "$work/$object.tls/tls.key"
  fi
  [[ $agent != true ]] || register agent broker
  if [[ $backup == true ]]; then
    register backup backup
    has_backup=true
  fi
done
[[ -z $config ]] || apply_config
say "the cluster is ready, and its genesis file is $genesis"
