image:
  pullSecrets: [{name: registry}]
api:
  urls: ["https://10.0.0.1:7480", "https://10.0.0.2:7480"]
  ownAuthority: true
dataCentres:
  ams: {topology.kubernetes.io/zone: eu-1}
  fra: {topology.kubernetes.io/zone: eu-2}
storageClasses:
  fast:
    default: true
    reclaimPolicy: Retain
    mountOptions: [noatime]
    parameters: {class: gold, max-iops: 2000000, encryption: true, csi.storage.k8s.io/fstype: xfs}
  nvme:
    parameters: {protocol: nvme}
snapshots:
  enabled: true
  groups: true
allowIp: [10.0.0.0/24, "fd00::/64"]
virtualAddresses: [10.0.0.50]
nvmeSecret: hedgerow-nvme
