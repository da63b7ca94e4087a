#!/bin/sh
# Starts the node of a pod. The arguments are those of `symbolond init`, and matter only on an empty volume.
set -eu
# Process 1 ignores every signal that it does not handle.
trap 'exit 0' TERM

# The node is created under another name, so that an interrupted attempt leaves no half of one.
if [ ! -e /data/node ]; then
  rm -rf /data/new
  symbolond init --dir /data/new "$@"
  mv /data/new /data/node
  sync /data
fi
cd /data/node

# Mounting with fsGroup can open every file to the group, and the node refuses such secrets.
chmod -R go= .

# The kubelet updates this file while the pod runs.
is_stopped() { grep -qxF "$POD_NAME" /chart/stopped; }
! is_stopped || echo 'nodes.stopped names this pod: waiting'
while is_stopped; do sleep 1; done

# This also completes or discards an interrupted `seal migrate`.
symbolond seal show --config symbolond.toml
# The seal is the one that `init` or `seal migrate` recorded. All other settings are the chart's.
{
  sed -En '/^(seal|seal_key|passphrase_file) =/p' symbolond.toml
  cat /chart/symbolond.toml
  sed -En '/^\[(pkcs11|tpm)\]/,$p' symbolond.toml
} >pod.toml

# Only setup.sh installs a genesis file. A pod that has lost its volume therefore stops here.
[ -e genesis ] || echo 'this node has a new identity and belongs to no cluster: waiting for setup.sh'
until [ -e genesis ]; do sleep 1; done
exec symbolond run --config /data/node/pod.toml
