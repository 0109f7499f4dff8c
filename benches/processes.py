"""Addresses for the server processes of a bench, and their CPU time. `cpu_seconds` needs Linux."""

import contextlib
import socket
import time


def free_addresses(count):
    """Distinct addresses on loopback at which no TCP socket is bound."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for bound in sockets:
            bound.bind(("127.0.0.1", 0))
        return [f"127.0.0.1:{bound.getsockname()[1]}" for bound in sockets]


def cpu_seconds(pid):
    """Reads the clock that clock_getcpuclockid(3) would return. /proc has only steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)
