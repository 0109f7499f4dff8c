# Lets tests shift the nodes' wall clocks: CLOCKS is a directory with clock.so (from clock.c) and, for each node, a file with its offset.

x-node: &node
  volumes: ["${CLOCKS}:/opt/clock:ro"]

services:
  embergrid-1: { <<: *node, environment: { LD_PRELOAD: /opt/clock/clock.so, EMBERGRID_TEST_CLOCK: /opt/clock/embergrid-1 } }
  embergrid-2: { <<: *node, environment: { LD_PRELOAD: /opt/clock/clock.so, EMBERGRID_TEST_CLOCK: /opt/clock/embergrid-2 } }
  embergrid-3: { <<: *node, environment: { LD_PRELOAD: /opt/clock/clock.so, EMBERGRID_TEST_CLOCK: /opt/clock/embergrid-3 } }
