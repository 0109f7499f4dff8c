// Preloaded into a node, this makes it see CORES cores, and so start the threads of such a machine. See `simulated_cores` in nodes.py.

#define _GNU_SOURCE
#include <sched.h>

int sched_getaffinity([[maybe_unused]] pid_t pid, size_t size, cpu_set_t *set) {
  CPU_ZERO_S(size, set);
  for (int core = 0; core < CORES; core++) {
    CPU_SET_S(core, size, set);
  }
  return 0;
}
