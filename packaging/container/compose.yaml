# Three nodes on one machine, to try Hedgerow. They have no TLS, so every user of this machine
# can administer them. See docs/operations/packages.md.
name: hedgerow

x-node: &node
  image: localhost/hedgerow
  pull_policy: never
  # `on-failure` would leave the nodes down after a restart of the engine.
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  ulimits:
    nofile: 65536
  environment:
    HEDGEROW_CONNECT: 172.28.0.11:7100

services:
  node-1:
    <<: *node
    # Only this service builds the image: concurrent builds of one tag can fail.
    build:
      context: ../..
      dockerfile: packaging/container/Containerfile
    volumes: ["node-1:/var/lib/hedgerow", "./node-1.toml:/etc/hedgerow/node.toml:ro,z"]
    networks: { storage: { ipv4_address: 172.28.0.11 } }
    ports: ["127.0.0.1:7480:7480"]
  node-2:
    <<: *node
    volumes: ["node-2:/var/lib/hedgerow", "./node-2.toml:/etc/hedgerow/node.toml:ro,z"]
    networks: { storage: { ipv4_address: 172.28.0.12 } }
  node-3:
    <<: *node
    volumes: ["node-3:/var/lib/hedgerow", "./node-3.toml:/etc/hedgerow/node.toml:ro,z"]
    networks: { storage: { ipv4_address: 172.28.0.13 } }

volumes:
  node-1:
  node-2:
  node-3:

networks:
  storage:
    ipam:
      config: [{ subnet: 172.28.0.0/24 }]
