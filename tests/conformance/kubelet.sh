# The guest's steps of the jobs `kubelet` and `kubelet-nvme`. The guest is the cluster's only worker.
# It has no network plugin, so all pods use its own network.

KUBELET_DRIVER=/var/lib/kubelet/plugins/csi.hedgerow.io/csi.sock

# kubelet_import NAME: loads the image /job/NAME.tar.
kubelet_import() {
    ctr --namespace k8s.io images import "/job/$1.tar"
    rm "/job/$1.tar"
}

kubelet_set_up() {
    volumes_start_initiator
    volumes_prepare_containers
    volumes_start_multipathd
    modprobe nfsv4
    mount --make-rshared /
    printf '%s\n' 'version = 2' '[plugins."io.containerd.grpc.v1.cri"]' \
        'sandbox_image = "localhost/busybox:test"' > /tmp/containerd.toml
    containerd --config /tmp/containerd.toml > /tmp/containerd.out 2>&1 &
    volumes_until test -S /run/containerd/containerd.sock
    kubelet_import busybox
    kubelet_import hedgerow
    # The emulator is slow, so its periodic work is made rarer.
    printf '%s\n' 'apiVersion: kubelet.config.k8s.io/v1beta1' 'kind: KubeletConfiguration' \
        'containerRuntimeEndpoint: unix:///run/containerd/containerd.sock' 'address: 127.0.0.1' \
        'makeIPTablesUtilChains: false' 'localStorageCapacityIsolation: false' \
        'imageGCHighThresholdPercent: 100' 'evictionHard: {memory.available: 10Mi}' \
        'runtimeRequestTimeout: 10m' > /tmp/kubelet.yaml
    kubelet --config /tmp/kubelet.yaml --kubeconfig /job/kubeconfig --node-ip 10.0.2.15 \
        --housekeeping-interval 5m > /tmp/kubelet.out 2>&1 &
}

kubelet_register_driver() {
    VOLUMES_PATIENCE=500 volumes_until test -S $KUBELET_DRIVER || { kubelet_show_logs; return 1; }
    python3 /job/container/registrar.py /var/lib/kubelet/plugins_registry/hedgerow.sock \
        csi.hedgerow.io $KUBELET_DRIVER > /tmp/registrar.out 2>&1 &
}

kubelet_show_logs() {
    grep -v 'network not ready' /tmp/kubelet.out | tail -n 25 | cut -c 1-400
    tail -n 15 /var/log/pods/*/*/*.log
}
