tls:
  authoritySecret: hedgerow-authority
pair:
  address: 10.0.0.50/24
  interface: storage
  nodeSelector: {gateway: "true"}
nvme: true
keySecret: hedgerow-keys
pool: {size: 6Gi, capacity: 4GiB}
