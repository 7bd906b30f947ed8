tls:
  authoritySecret: hedgerow-authority
  hosts: [storage.example.org]
keySecret: hedgerow-keys
pool: {size: 6Gi, capacity: 4GiB}
