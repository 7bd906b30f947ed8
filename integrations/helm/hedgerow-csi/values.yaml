# No image is published: build packaging/container/Containerfile and push it to your registry.
image:
  repository: localhost/hedgerow
  # The chart's appVersion by default.
  tag: ""
  pullSecrets: []

api:
  # The REST API of some nodes, such as https://10.0.0.1:7480. Required.
  urls: []
  # The Secret with the key `token`.
  secret: hedgerow-csi
  # Whether that Secret also has the key `ca.pem`, the authority of the API's certificate.
  ownAuthority: false

# The Secret with the key `secret`: what new NVMe volumes demand of a worker, from
# `nvme gen-dhchap-key`. A second line is what the controller proves.
nvmeSecret: ""

# What the names of the disks begin with. Each Kubernetes cluster needs its own.
prefix: csi

# The addresses or ranges of the workers, such as [10.0.0.0/24], or [any]. New volumes admit only
# these, unless their class has the parameter `allow-ip`. With neither, no share is created.
allowIp: []

# The virtual addresses of pairs, at which workers prefer to mount. Only a tenant's token needs them.
virtualAddresses: []

# By default ReadWriteOnceWithFSType; before Kubernetes 1.32 File, which covers ReadWriteOncePod.
fsGroupPolicy: ""

controller:
  replicas: 2
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 10m, memory: 32Mi}

node:
  kubeletDirectory: /var/lib/kubelet
  # iscsiadm must be of the same version as the host's iscsid.
  iscsiadm: nsenter --target 1 --mount --net iscsiadm
  # What runs the host's multipath and multipathd, whose names follow it.
  multipathPrefix: nsenter --target 1 --mount --net --ipc
  # Loads nvme-tcp from the host's own modules, when the first volume with `protocol: nvme` is staged.
  modprobe: nsenter --target 1 --mount modprobe
  nodeSelector: {}
  tolerations:
    - operator: Exists
  resources:
    requests: {cpu: 10m, memory: 32Mi}

# Turns topology on: for each data centre of the Hedgerow cluster, the labels of the Kubernetes nodes
# in it. Only those nodes get the driver. For example: ams: {topology.kubernetes.io/zone: eu-1}
dataCentres: {}

# By name. Each takes `parameters`, `default`, `reclaimPolicy` and `mountOptions`.
storageClasses:
  hedgerow: {}
  # hedgerow-nvme:
  #   parameters: {protocol: nvme}

# Needs the snapshot controller and its CRDs, which are not part of this chart.
snapshots:
  enabled: false
  className: hedgerow
  # VolumeGroupSnapshots. They need their own CRDs, and the controller's gate CSIVolumeGroupSnapshot.
  # Give sidecars.snapshotter the version of those CRDs.
  groups: false

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.9.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0
