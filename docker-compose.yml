# A five-node evaluation cluster, an agent and a backup service on one machine.
# Works with docker-compose 1.29 and Compose v2.
#
#   docker-compose up -d
#   docker-compose run --rm client status
#   docker-compose run --rm client key create release --threshold 3
#
# For a strict cluster, export SYMBOLON_STRICT_FLAG=--strict before the first `up`.
#
# The `genesis` service runs once and generates all identities and configuration. Each node mounts only its own volume,
# while the other services act as the administrator. In production, generate secrets on the host that uses them. For
# that, and for a first call to the agent, see docs/operating/containers.md.
#
# The nodes are peer1 to peer5 on the internal `peers` network, and node1 to node5 on the `clients` network. The names
# differ so that traffic between nodes always uses `peers`.

x-image: &image
  image: ${SYMBOLON_IMAGE:-symbolon:local}
  build:
    context: .
    dockerfile: ${SYMBOLON_DOCKERFILE:-Dockerfile}
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-daemon: &daemon
  <<: *image
  tmpfs: [/tmp]
  pids_limit: 256
  ulimits:
    core: 0
    # To keep a node's secrets out of swap, add `memlock: -1` if the engine allows it. Otherwise disable swap on the host.
  depends_on:
    genesis: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 15s

services:
  genesis:
    <<: *image
    # A string, since a list would keep an empty argument. The variable holds the flag itself, since 1.29 lacks `:+`.
    command: dev init --dir /data --nodes 5 --hosts peer1,peer2,peer3,peer4,peer5 ${SYMBOLON_STRICT_FLAG:-}
    network_mode: none
    volumes:
      - admin:/data
      - node1:/data/node1
      - node2:/data/node2
      - node3:/data/node3
      - node4:/data/node4
      - node5:/data/node5

  node1:
    <<: *daemon
    command: [run, --config, /data/node1/symbolond.toml]
    healthcheck: {test: [CMD, /usr/local/bin/symbolond, health, --config, /data/node1/symbolond.toml], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["node1:/data/node1"]
    networks: {peers: {aliases: [peer1]}, clients: {}}
    ports: ["127.0.0.1:${SYMBOLON_PORT_1:-17401}:7401"]

  node2:
    <<: *daemon
    command: [run, --config, /data/node2/symbolond.toml]
    healthcheck: {test: [CMD, /usr/local/bin/symbolond, health, --config, /data/node2/symbolond.toml], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["node2:/data/node2"]
    networks: {peers: {aliases: [peer2]}, clients: {}}
    ports: ["127.0.0.1:${SYMBOLON_PORT_2:-17402}:7401"]

  node3:
    <<: *daemon
    command: [run, --config, /data/node3/symbolond.toml]
    healthcheck: {test: [CMD, /usr/local/bin/symbolond, health, --config, /data/node3/symbolond.toml], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["node3:/data/node3"]
    networks: {peers: {aliases: [peer3]}, clients: {}}
    ports: ["127.0.0.1:${SYMBOLON_PORT_3:-17403}:7401"]

  node4:
    <<: *daemon
    command: [run, --config, /data/node4/symbolond.toml]
    healthcheck: {test: [CMD, /usr/local/bin/symbolond, health, --config, /data/node4/symbolond.toml], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["node4:/data/node4"]
    networks: {peers: {aliases: [peer4]}, clients: {}}
    ports: ["127.0.0.1:${SYMBOLON_PORT_4:-17404}:7401"]

  node5:
    <<: *daemon
    command: [run, --config, /data/node5/symbolond.toml]
    healthcheck: {test: [CMD, /usr/local/bin/symbolond, health, --config, /data/node5/symbolond.toml], interval: 2s, timeout: 2s, retries: 30}
    volumes: ["node5:/data/node5"]
    networks: {peers: {aliases: [peer5]}, clients: {}}
    ports: ["127.0.0.1:${SYMBOLON_PORT_5:-17405}:7401"]

  client:
    <<: *image
    profiles: [tools]
    entrypoint: [/usr/local/bin/symbolon]
    tmpfs: [/tmp]
    environment: &administrator
      HOME: /tmp
      SYMBOLON_GENESIS: /data/admin/genesis
      SYMBOLON_IDENTITY: /data/admin/identity
      SYMBOLON_ENDPOINTS: node1:7401,node2:7401,node3:7401,node4:7401,node5:7401
    volumes: ["admin:/data:ro"]
    networks: [clients]

  # `symbolon config`, in the directory that has the cluster's file. Create that first: see docs/operating/containers.md.
  config:
    <<: *image
    profiles: [tools]
    entrypoint: [/usr/local/bin/symbolon, config]
    command: [apply, cluster.toml]
    working_dir: /config
    tmpfs: [/tmp]
    environment: *administrator
    volumes: ["admin:/data:ro", "${SYMBOLON_CONFIG_DIR:-./config}:/config:ro"]
    networks: [clients]

  # Writes the agent's token, access key and TLS certificate, unless they exist.
  agent-init:
    <<: *image
    entrypoint: [/usr/local/bin/symbolon-agent]
    command: [--init, /agent, --host, agent]
    network_mode: none
    volumes: ["agent:/agent"]

  agent:
    <<: *daemon
    entrypoint: [/usr/local/bin/symbolon-agent]
    command: [--config, /agent/agent.toml, --vault, "0.0.0.0:8200", --aws, "0.0.0.0:8210", --gcp, "0.0.0.0:8220", --console, "0.0.0.0:8230"]
    environment: *administrator
    depends_on:
      genesis: {condition: service_completed_successfully}
      agent-init: {condition: service_completed_successfully}
    volumes: ["admin:/data:ro", "agent:/agent:ro"]
    networks: [clients]
    ports:
      - "127.0.0.1:${SYMBOLON_PORT_VAULT:-18200}:8200"
      - "127.0.0.1:${SYMBOLON_PORT_AWS:-18210}:8210"
      - "127.0.0.1:${SYMBOLON_PORT_GCP:-18220}:8220"
      - "127.0.0.1:${SYMBOLON_PORT_CONSOLE:-18230}:8230"

  settings:
    <<: *daemon
    entrypoint: [/usr/local/bin/symbolon]
    command: [cluster, settings, --recommended]
    environment: *administrator
    restart: on-failure
    volumes: ["admin:/data:ro"]
    networks: [clients]

  # Waits until the cluster has custodians.
  backup:
    <<: *daemon
    entrypoint: [/usr/local/bin/symbolon]
    command: [backup, run, --dir, /backup]
    environment: *administrator
    volumes: ["admin:/data:ro", "backup:/backup"]
    networks: [clients]

networks:
  peers: {internal: true}
  clients: {}

volumes:
  admin: {}
  agent: {}
  backup: {}
  node1: {}
  node2: {}
  node3: {}
  node4: {}
  node5: {}
