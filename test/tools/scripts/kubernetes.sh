#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# kubernetes.sh COMMAND...: runs a command, usually the test binary of test/deploy/kubernetes, beside
# a real Kubernetes with three machines. It needs root and "make deps". "kubernetes.sh bash" gives a
# shell with kubectl and helm.
#
# Everything runs in new network, mount and PID namespaces, so no image can be pulled, and nothing
# outlives the command. The command shares its network with the control plane, and reaches all pods
# and Services. Network policies are not enforced.
#
# In the command, "kubernetes.sh --image NAME BINARY" imports a server as an image. There is also the
# image test/busybox:1.
set -euo pipefail
self=$(realpath "$0")
PATH=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion/conda/kubernetes/bin:$PATH:/usr/sbin
umask 022

machines=(1 2 3)
hub=10.77.0.1 # The address of the control plane and of the command.
work=${DEUCALION_KUBERNETES:-}

retry() {
  local deadline=$((SECONDS + 180))
  until "$@" >"$work/logs/retry" 2>&1; do
    if [ "$SECONDS" -gt "$deadline" ]; then
      tail -n 10 "$work"/logs/* >&2
      echo "Timed out waiting for: $*" >&2
      exit 1
    fi
    sleep 1
  done
}

daemon() { "$@" >>"$work/logs/$1" 2>&1 </dev/null & }

# import_image NAME ROOT ENTRYPOINT: gives all machines an image with the files in ROOT.
import_image() (
  cd "$(mktemp -d -p "$work")"
  tar -C "$2" -cf layer.tar .
  jq -n --arg arch "$(dpkg --print-architecture)" --arg sum "$(sha256sum <layer.tar)" --argjson entrypoint "$3" '{
    os: "linux", architecture: $arch, rootfs: {type: "layers", diff_ids: ["sha256:" + $sum[:64]]},
    config: {User: "65534:65534", Entrypoint: $entrypoint, Env: ["PATH=/bin"]}}' >config.json
  jq -n --arg name "$1" '[{RepoTags: [$name], Config: "config.json", Layers: ["layer.tar"]}]' >manifest.json
  for m in "${machines[@]}"; do
    tar -c ./* | ctr --address "$work/$m/containerd.sock" --namespace k8s.io images import - >/dev/null
  done
  rm -r "$PWD" "$2"
)

# image_root BINARY NAME LINK: prints a new directory with a static binary in /bin, under two names.
image_root() {
  local root
  root=$(mktemp -d -p "$work")
  chmod 755 "$root"
  install -D "$1" "$root/bin/$2"
  ln -s "$2" "$root/bin/$3"
  echo "$root"
}

issue_certificate() {
  openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout "$1.key" -out "$1.crt" "${@:2}" 2>>logs/openssl
}

start_control_plane() {
  issue_certificate ca -subj /CN=test-ca
  issue_certificate admin -subj /O=system:masters/CN=admin -CA ca.crt -CAkey ca.key
  issue_certificate api -subj /CN=api -CA ca.crt -CAkey ca.key \
    -addext "subjectAltName=DNS:kubernetes.default.svc,IP:10.78.0.1,IP:$hub"
  {
    kubectl config set-cluster test --server="https://$hub:6443" --certificate-authority=ca.crt
    kubectl config set-credentials admin --client-certificate=admin.crt --client-key=admin.key
    kubectl config set-context test --cluster=test --user=admin
    kubectl config use-context test
  } >/dev/null

  daemon etcd --unsafe-no-fsync
  daemon kube-apiserver --etcd-servers=http://localhost:2379 --authorization-mode=RBAC --advertise-address=$hub \
    --service-cluster-ip-range=10.78.0.0/16 --tls-cert-file=api.crt --tls-private-key-file=api.key --client-ca-file=ca.crt \
    --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key --kubelet-preferred-address-types=InternalIP \
    --service-account-issuer=test --service-account-key-file=api.crt --service-account-signing-key-file=api.key
  retry kubectl get --raw=/readyz
  local single=(--kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0)
  daemon kube-scheduler "${single[@]}"
  daemon kube-controller-manager "${single[@]}" --root-ca-file=ca.crt --service-account-private-key-file=api.key \
    --flex-volume-plugin-dir="$work/plugins"
  # All traffic to Services is routed through the hub, so the machines need no proxy.
  daemon kube-proxy --kubeconfig="$KUBECONFIG" --hostname-override=machine1 --proxy-mode=nftables --masquerade-all \
    --conntrack-max-per-core=0 --oom-score-adj=0
  printf '%s\n' '. {' 'kubernetes cluster.local {' "kubeconfig $KUBECONFIG test" '}' '}' >Corefile
  daemon coredns
}

# connect_machine N: creates the network of a machine, whose pods get addresses in 10.77.N.0/24.
connect_machine() {
  ip netns add "machine$1"
  ip link add "machine$1" up type veth peer name eth0 netns "machine$1"
  ip address add $hub peer "10.77.0.1$1" dev "machine$1"
  ip route add "10.77.$1.0/24" via "10.77.0.1$1"
  ip -netns "machine$1" link set lo up
  ip -netns "machine$1" link set eth0 up
  ip -netns "machine$1" address add "10.77.0.1$1/24" dev eth0
  ip -netns "machine$1" route add 10.77.0.0/25 via $hub
  ip -netns "machine$1" route add default via $hub
}

# cgroup_roots prints the hierarchies: one with cgroup v2, and one per controller with v1.
cgroup_roots() { findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET; }

# run_machine N: runs a container runtime and a kubelet, in the machine's namespaces.
run_machine() {
  local dir=$work/$1 cgroup=${work##*/}-$1 root setting
  mkdir -p "$dir"/{cni,var/lib,var/log}
  cd "$dir"
  mount --bind var/lib /var/lib
  mount --bind var/log /var/log
  # The kubelet insists on these settings, which would change how the host handles crashes.
  for setting in kernel/panic:10 kernel/panic_on_oops:1 vm/panic_on_oom:0 vm/overcommit_memory:1 \
    kernel/keys/root_maxkeys:1000000 kernel/keys/root_maxbytes:25000000; do
    echo "${setting#*:}" >"${setting##*/}"
    mount --bind "./${setting##*/}" "/proc/sys/${setting%:*}"
  done
  mount --make-rshared /
  for root in $(cgroup_roots); do
    mkdir -p "$root/$cgroup"
    [ ! -f "$root/cpuset.mems" ] || cp "$root"/cpuset.{cpus,mems} "$root/$cgroup"
  done

  jq -n --arg subnet "10.77.$1.0/24" '{cniVersion: "1.0.0", name: "pods", type: "ptp",
    ipam: {type: "host-local", subnet: $subnet, routes: [{dst: "0.0.0.0/0"}]}}' >cni/pods.conf
  cat >containerd.toml <<END
version = 2
plugins."io.containerd.internal.v1.opt".path = "$dir/opt"
[plugins."io.containerd.grpc.v1.cri"]
cni.bin_dir = "/usr/lib/cni"
cni.conf_dir = "$dir/cni"
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "test/busybox:1"
END
  daemon containerd --config containerd.toml --address "$dir/containerd.sock" --state "$dir/state"
  retry test -S containerd.sock
  # By default, the API server authorizes each request to the kubelet, which tests the ClusterRole.
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $work/ca.crt}}
containerRuntimeEndpoint: unix://$dir/containerd.sock
clusterDomain: cluster.local
clusterDNS: [$hub]
resolvConf: ""
cgroupRoot: /$cgroup
volumePluginDir: $work/plugins
# The host's swap, disk usage and cgroup version must not matter.
failSwapOn: false
failCgroupV1: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
enforceNodeAllocatable: [none]
oomScoreAdj: 0
END
  exec kubelet --config=kubelet.yaml --kubeconfig="$KUBECONFIG" --hostname-override="machine$1" --node-ip="10.77.0.1$1" \
    --containerd="$dir/containerd.sock" --housekeeping-interval=1m
}

# local_volumes prints a default storage class, and volumes that tie their pod to a machine.
local_volumes() {
  jq -n '{apiVersion: "storage.k8s.io/v1", kind: "StorageClass", provisioner: "kubernetes.io/no-provisioner",
    metadata: {name: "local", annotations: {"storageclass.kubernetes.io/is-default-class": "true"}},
    volumeBindingMode: "WaitForFirstConsumer", allowVolumeExpansion: true}'
  for m in "${machines[@]}"; do
    mkdir -p "$work/$m"/volumes/{0..49}
    jq -n --arg work "$work" --arg m "$m" 'range(50) | {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "machine\($m)-\(.)"},
      spec: {storageClassName: "local", accessModes: ["ReadWriteOnce"], capacity: {storage: "1Ti"}, local: {path: "\($work)/\($m)/volumes/\(.)"},
        nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: "kubernetes.io/hostname", operator: "In", values: ["machine\($m)"]}]}]}}}}'
  done
}

start_cluster() (
  cd "$work"
  mkdir logs
  mount -t tmpfs tmpfs /run
  sysctl --quiet net.ipv4.ip_forward=1
  ip link set lo up
  for m in "${machines[@]}"; do connect_machine "$m"; done
  ip route add 10.78.0.0/16 dev machine1 # The proxy only sees packets that have a route.
  start_control_plane
  for m in "${machines[@]}"; do
    daemon nsenter --net="/run/netns/machine$m" unshare --mount "$self" --machine "$m"
  done
  local_volumes | kubectl create --validate=false --filename=- >/dev/null
  retry kubectl wait --for=condition=Ready "${machines[@]/#/node/machine}"
  import_image test/busybox:1 "$(image_root "$(command -v busybox)" busybox sh)" '["busybox", "sleep", "365d"]'
)

clean_up() {
  local root
  set +e
  # The kernel ends all other processes of the namespace together with the first.
  pkill -KILL --parent "$child"
  wait
  for root in $(cgroup_roots); do
    find "$root/${work##*/}"-* -type d -delete 2>/dev/null
  done
  rm -rf "$work"
}

case ${1:-} in
"") echo "usage: $0 COMMAND..." >&2 && exit 2 ;;
--image) import_image "$2" "$(image_root "$3" deucalion prometheus)" '["/bin/prometheus"]' ;;
--machine) run_machine "$2" ;;
--inside)
  export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache NO_PROXY='*' no_proxy='*'
  unset "${!HELM_@}" # They could name another cluster.
  start_cluster
  "${@:2}"
  ;;
*)
  for program in kubelet helm etcd coredns containerd nft busybox /usr/lib/cni/ptp; do
    command -v "$program" >/dev/null || { echo "$program is missing; install micromamba, and run \"make deps\"" >&2 && exit 1; }
  done
  # Sockets need a short path, and overlay mounts a real file system.
  work=$(mktemp -d /var/tmp/deucalion-XXXXXX)
  DEUCALION_KUBERNETES=$work unshare --net --pid --mount-proc --kill-child "$self" --inside "$@" <&0 &
  child=$!
  trap clean_up EXIT
  wait "$child"
  ;;
esac
