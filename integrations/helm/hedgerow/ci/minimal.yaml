pool: {size: 6Gi, capacity: 4GiB}
