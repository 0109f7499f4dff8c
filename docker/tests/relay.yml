# The nodes reach each other through a relay on this machine (tests/containers/relay), which has a port for each of them.

x-environment: &environment
  EMBERGRID_NODE__SEEDS: 10.177.77.1:7711,10.177.77.1:7712,10.177.77.1:7713

services:
  embergrid-1:
    environment: { <<: *environment, EMBERGRID_NODE__PEER_ADVERTISE: "10.177.77.1:7711" }
    networks: { peers: { ipv4_address: 10.177.77.11 } }
  embergrid-2:
    environment: { <<: *environment, EMBERGRID_NODE__PEER_ADVERTISE: "10.177.77.1:7712" }
    networks: { peers: { ipv4_address: 10.177.77.12 } }
  embergrid-3:
    environment: { <<: *environment, EMBERGRID_NODE__PEER_ADVERTISE: "10.177.77.1:7713" }
    networks: { peers: { ipv4_address: 10.177.77.13 } }
  embergrid-4:
    environment: { <<: *environment, EMBERGRID_NODE__PEER_ADVERTISE: "10.177.77.1:7714" }
    networks: { peers: { ipv4_address: 10.177.77.14 } }
  embergrid-5:
    environment: { <<: *environment, EMBERGRID_NODE__PEER_ADVERTISE: "10.177.77.1:7715" }
    networks: { peers: { ipv4_address: 10.177.77.15 } }

networks:
  peers: { internal: true, ipam: { config: [{ subnet: 10.177.77.0/24, gateway: 10.177.77.1 }] } }
