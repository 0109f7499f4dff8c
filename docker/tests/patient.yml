# Nodes that share the cores of one machine with each other and with their clients can stall for longer than nodes
# on their own machines, and each health check is a process that also takes CPU time.

x-patient: &patient
  environment: { EMBERGRID_NODE__FAILURE_TIMEOUT_MS: 2000 }
  healthcheck: { interval: 10s }
  # Docker's cgroup for all containers may get no more CPU than a single process outside it, such as the clients'. Outside
  # that cgroup, each node has the same CPU weight as the clients.
  cgroup_parent: "${NODES_GROUP}"

services:
  embergrid-1: *patient
  embergrid-2: *patient
  embergrid-3: *patient
  embergrid-4: *patient
  embergrid-5: *patient
