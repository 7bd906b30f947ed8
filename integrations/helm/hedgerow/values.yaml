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

tls:
  # With "required", nodes and the command line use mutual TLS, and the API is HTTPS. With "off",
  # whoever reaches a pod's RPC port is an administrator. If it is empty, a new release requires
  # TLS, and an upgrade keeps the release's mode.
  mode: ""
  # A Secret with the key `authority.pem`, from `hedgerow cluster init`. By default the chart makes
  # one, and an upgrade keeps the release's. Name your own if you install with `helm template`.
  authoritySecret: ""
  # Further host names or IP addresses for the nodes' certificates; at most 10.
  hosts: []

# Two more pods on their workers' own network, which serve all clients at one virtual address.
# It needs TLS. Choose it when you install the chart.
pair:
  # An unused address on the workers' Ethernet segment, such as 10.0.0.50/24.
  address: ""
  # The workers' interface on that segment.
  interface: ""
  # The workers that may run the pair; the top-level nodeSelector if empty.
  nodeSelector: {}

api:
  # A Secret of the type kubernetes.io/tls. Without one, the API has the node's certificate if TLS
  # is on, and is plain HTTP otherwise.
  certificateSecret: ""

# Also serves disks over NVMe/TCP, for storage classes with `protocol: nvme`.
nvme: false

# A Secret with the key `master.keys`, from `hedgerow kms keygen`. It encrypts disks and stored
# secrets. If the chart makes the authority, it makes this Secret too. An upgrade keeps the release's.
keySecret: ""

# Keeps other pods from the RPC port, where without TLS every caller is an administrator. With a
# pair that port stays open, since a policy cannot select pods on the workers' network.
networkPolicy: true

clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
