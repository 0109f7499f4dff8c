# Clients on this machine connect directly to the containers, as they would on a network. Published ports go through Docker's
# proxy, which copies every byte: with five nodes on two cores, that took half of the throughput.

services:
  embergrid-1:
    environment: { EMBERGRID_NODE__ADVERTISE: "10.177.78.11:7700" }
    networks: { clients: { ipv4_address: 10.177.78.11 } }
  embergrid-2:
    environment: { EMBERGRID_NODE__ADVERTISE: "10.177.78.12:7700" }
    networks: { clients: { ipv4_address: 10.177.78.12 } }
  embergrid-3:
    environment: { EMBERGRID_NODE__ADVERTISE: "10.177.78.13:7700" }
    networks: { clients: { ipv4_address: 10.177.78.13 } }
  embergrid-4:
    environment: { EMBERGRID_NODE__ADVERTISE: "10.177.78.14:7700" }
    networks: { clients: { ipv4_address: 10.177.78.14 } }
  embergrid-5:
    environment: { EMBERGRID_NODE__ADVERTISE: "10.177.78.15:7700" }
    networks: { clients: { ipv4_address: 10.177.78.15 } }

networks:
  clients: { ipam: { config: [{ subnet: 10.177.78.0/24, gateway: 10.177.78.1 }] } }
