# Three nodes on one machine. docker/up starts them, docker/down removes them; Compose v1 and v2 both read this file.

x-node: &node
  image: ${EMBERGRID_IMAGE:-embergrid}
  secrets: [cluster, admin]
  # A node that is stopped hands over its primaries first, in at most 25 s (node.drain_timeout_s).
  stop_grace_period: 40s
  # Writes go to the volume, and nowhere else.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  EMBERGRID_CLUSTER_SECRET_FILE: /run/secrets/cluster
  EMBERGRID_ADMIN_TOKEN_FILE: /run/secrets/admin
  # For commands that are run in the container.
  EMBERGRID_TOKEN_FILE: /run/secrets/admin
  EMBERGRID_NODE__PEER_LISTEN: 0.0.0.0:7701
  EMBERGRID_NODE__SEEDS: embergrid-1.peers:7701,embergrid-2.peers:7701,embergrid-3.peers:7701
  EMBERGRID_NODE__EXPECT: 3
  # Every node keeps every row; two in-sync copies are enough for writes, so one node may be down.
  EMBERGRID_NODE__BACKUP_COUNT: 2
  EMBERGRID_NODE__MIN_IN_SYNC: 2
  # Clients on this machine reach the nodes over Docker's network.
  EMBERGRID_TLS__MODE: ${EMBERGRID_TLS:-required}
  # All three are on one machine, and so are their clients.
  EMBERGRID_NODE__MEMORY_LIMIT: 25%

services:
  embergrid-1:
    <<: *node
    container_name: embergrid-1
    environment:
      <<: *environment
      EMBERGRID_NODE__NAME: embergrid-1
      # Clients come from this machine, through the published port.
      EMBERGRID_NODE__ADVERTISE: 127.0.0.1:7700
      EMBERGRID_NODE__PEER_ADVERTISE: embergrid-1.peers:7701
    ports: ["127.0.0.1:7700:7700"]
    volumes: ["data-1:/var/lib/embergrid"]
    networks: { clients: {}, peers: { aliases: [embergrid-1.peers] } }

  embergrid-2:
    <<: *node
    container_name: embergrid-2
    environment:
      <<: *environment
      EMBERGRID_NODE__NAME: embergrid-2
      EMBERGRID_NODE__ADVERTISE: 127.0.0.1:7710
      EMBERGRID_NODE__PEER_ADVERTISE: embergrid-2.peers:7701
    ports: ["127.0.0.1:7710:7700"]
    volumes: ["data-2:/var/lib/embergrid"]
    networks: { clients: {}, peers: { aliases: [embergrid-2.peers] } }

  embergrid-3:
    <<: *node
    container_name: embergrid-3
    environment:
      <<: *environment
      EMBERGRID_NODE__NAME: embergrid-3
      EMBERGRID_NODE__ADVERTISE: 127.0.0.1:7720
      EMBERGRID_NODE__PEER_ADVERTISE: embergrid-3.peers:7701
    ports: ["127.0.0.1:7720:7700"]
    volumes: ["data-3:/var/lib/embergrid"]
    networks: { clients: {}, peers: { aliases: [embergrid-3.peers] } }

# Two networks, so that a node can be cut off from its peers while its clients still reach it, the harder case:
#   docker network disconnect embergrid_peers embergrid-2
#   docker network connect --alias embergrid-2.peers embergrid_peers embergrid-2
networks:
  clients: {}
  # Inside one machine the MTU can fit the nodes' largest packets, which cuts their number to a quarter.
  peers: { internal: true, driver_opts: { com.docker.network.driver.mtu: "9000" } }

volumes: { data-1: {}, data-2: {}, data-3: {} }

secrets:
  cluster: { file: ./secret/cluster }
  admin: { file: ./secret/admin }
