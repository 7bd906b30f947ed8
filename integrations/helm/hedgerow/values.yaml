# No image is published: build packaging/container/Containerfile and push it to your registry.
image:
  repository: localhost/hedgerow
  # The chart's appVersion by default.
  tag: ""
  pullSecrets: []

# Each on a Kubernetes node of its own. Drain and remove a node before you lower this.
replicas: 3
# The first pods, which found the cluster. Never change it.
seeds: 3

pool:
  # Of local volumes, and not of Hedgerow itself. The default class if empty.
  storageClass: ""
  # The volume also holds the metadata's reserve, so `capacity` must be somewhat less than `size`.
  size: 110Gi
  capacity: 100GiB
  residence: flash

# The most memory that a node uses.
memory: 1GiB
resources:
  requests: {cpu: 500m, memory: 1Gi}

# By pod number, such as {dataCentre: ams, rack: r1}. By default each pod is a rack of dc-1.
locations: []

api:
  # A Secret of the type kubernetes.io/tls. Without one, the API is plain HTTP.
  certificateSecret: ""

# Also serves disks over NVMe/TCP, for storage classes with `protocol: nvme`.
nvme: false

# A Secret with the key `master.keys`, from `hedgerow kms keygen`. Encrypted disks need it.
keySecret: ""

# Keeps other pods from the RPC port, which has no TLS and makes every caller an administrator.
networkPolicy: true

clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
