#!/usr/bin/env bash
# Process 1 of one Kubernetes machine, in the namespaces that kubelets.py has made for it. All else there ends with it.
#
#   machine.sh NAME ADDRESS DIRECTORY IMAGE-ARCHIVE
set -euo pipefail
hostname "$1"
cd "$3"

# The kubelet and containerd have fixed paths in these. A containerd of the host is thereby out of sight.
mount -t tmpfs tmpfs /run
for path in /var/lib /var/log; do
  mkdir -p ".$path"
  mount --bind ".$path" "$path"
done

# The kubelet would set these for the whole host, and they have no namespace. It is shown the values that it wants.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  copy=$(mktemp --tmpdir=/run)
  echo "${setting#*=}" >"$copy"
  mount --bind "$copy" "/proc/sys/${setting%=*}"
done

# Mounted anew, each hierarchy begins at this machine's own cgroup.
hierarchies=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output FSTYPE,FS-OPTIONS,TARGET)
while read -r type options target; do
  umount "$target"
  mount -t "$type" -o "$options" "$type" "$target"
done <<<"$hierarchies"
mount --make-rshared /

containerd --config containerd.toml &>containerd.log &
until [[ -S containerd.sock ]]; do kill -0 $! && sleep 0.1; done
ctr --address containerd.sock --namespace k8s.io images import "$4"
kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip "$2" &>kubelet.log &
kube-proxy --config kube-proxy.json &>kube-proxy.log &
wait -n
tail -n 5 ./*.log
exit 1
