# Two more nodes, which docker/up does not start: the tests start them when needed.

x-node: &node
  image: ${EMBERGRID_IMAGE:-embergrid}
  secrets: [cluster, admin]
  stop_grace_period: 40s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  profiles: [later]

x-environment: &environment
  EMBERGRID_CLUSTER_SECRET_FILE: /run/secrets/cluster
  EMBERGRID_ADMIN_TOKEN_FILE: /run/secrets/admin
  EMBERGRID_TOKEN_FILE: /run/secrets/admin
  EMBERGRID_NODE__PEER_LISTEN: 0.0.0.0:7701
  EMBERGRID_NODE__SEEDS: embergrid-1.peers:7701,embergrid-2.peers:7701,embergrid-3.peers:7701
  EMBERGRID_NODE__EXPECT: 3
  EMBERGRID_NODE__BACKUP_COUNT: 2
  EMBERGRID_NODE__MIN_IN_SYNC: 2
  EMBERGRID_TLS__MODE: ${EMBERGRID_TLS:-required}
  EMBERGRID_NODE__MEMORY_LIMIT: 15%

services:
  embergrid-4:
    <<: *node
    container_name: embergrid-4
    environment:
      <<: *environment
      EMBERGRID_NODE__NAME: embergrid-4
      EMBERGRID_NODE__ADVERTISE: 127.0.0.1:7730
      EMBERGRID_NODE__PEER_ADVERTISE: embergrid-4.peers:7701
    ports: ["127.0.0.1:7730:7700"]
    volumes: ["data-4:/var/lib/embergrid"]
    networks: { clients: {}, peers: { aliases: [embergrid-4.peers] } }

  embergrid-5:
    <<: *node
    container_name: embergrid-5
    environment:
      <<: *environment
      EMBERGRID_NODE__NAME: embergrid-5
      EMBERGRID_NODE__ADVERTISE: 127.0.0.1:7740
      EMBERGRID_NODE__PEER_ADVERTISE: embergrid-5.peers:7701
    ports: ["127.0.0.1:7740:7700"]
    volumes: ["data-5:/var/lib/embergrid"]
    networks: { clients: {}, peers: { aliases: [embergrid-5.peers] } }

volumes: { data-4: {}, data-5: {} }
