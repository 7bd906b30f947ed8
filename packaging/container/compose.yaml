# Three nodes with TLS on one machine, to try Hedgerow. See docs/operations/install.md.
name: hedgerow

x-container: &container
  image: localhost/hedgerow
  pull_policy: never
  read_only: true
  cap_drop: [ALL]

x-node: &node
  <<: *container
  depends_on:
    keys: { condition: service_completed_successfully }
  # A node signs its certificate at each start, so it also starts after that has expired.
  entrypoint:
    - sh
    - -euc
    - |
      hedgerow cluster reissue --config /etc/hedgerow/node.toml \
          --authority /keys/cluster/authority.pem > /dev/null
      ln -sf /keys/cluster/authority.pem /var/lib/hedgerow/tls/
      exec hedgerow node --config /etc/hedgerow/node.toml
  # `on-failure` would leave the nodes down after a restart of the engine.
  restart: unless-stopped
  ulimits:
    nofile: 65536
  environment:
    HEDGEROW_CREDENTIAL: /var/lib/hedgerow/tls/node.pem

services:
  # Makes the certificate authority and the master key, once. The node of `init` is never started.
  keys:
    <<: *container
    # Only this service builds the image: concurrent builds of one tag can fail.
    build:
      context: ../..
      dockerfile: packaging/container/Containerfile
    entrypoint:
      - sh
      - -euc
      - |
        cd /var/lib/hedgerow
        [ ! -e cluster ] || exit 0
        rm -rf new
        hedgerow cluster init --listen 127.0.0.1 --pool unused:2GiB --data-directory new/data \
            --config new/node.toml --kms new/master.keys > /dev/null
        mv new/data/tls/authority.pem new
        rm -r new/data new/node.toml new/credential.pem
        mv new cluster
        sync .
    # A new volume gets the owner of the image's directory.
    volumes: ["keys:/var/lib/hedgerow"]
    network_mode: none
  node-1:
    <<: *node
    volumes:
      - keys:/keys
      - node-1:/var/lib/hedgerow
      - ./node-1.toml:/etc/hedgerow/node.toml:ro,z
    networks: { storage: { ipv4_address: 172.28.0.11 } }
    ports: ["127.0.0.1:7480:7480"]
  node-2:
    <<: *node
    volumes:
      - keys:/keys
      - node-2:/var/lib/hedgerow
      - ./node-2.toml:/etc/hedgerow/node.toml:ro,z
    networks: { storage: { ipv4_address: 172.28.0.12 } }
  node-3:
    <<: *node
    volumes:
      - keys:/keys
      - node-3:/var/lib/hedgerow
      - ./node-3.toml:/etc/hedgerow/node.toml:ro,z
    networks: { storage: { ipv4_address: 172.28.0.13 } }

volumes:
  keys:
  node-1:
  node-2:
  node-3:

networks:
  storage:
    ipam:
      config: [{ subnet: 172.28.0.0/24 }]
