"""A client of `RedisShards` for callers with connections of their own, and for a fixed rate in an open loop. It needs Linux.

A set counts once `WAIT` has confirmed every copy. `WAIT` blocks its connection, so a set is sent at once if a connection to its
primary is idle. Otherwise it is queued, and the next idle connection sends all queued sets in one write, with one `WAIT`.
"""

import collections
import os
import select
import sys
import time

from redis_shards import VALUE, command, connect

#: Even callers that share one client get two connections to each primary, so that one can send while the other waits.
MIN_CONNECTIONS = 2
#: A fixed width lets the command be a template.
KEY = b"key:%012d"


class Primary:
    """The connections to one primary that wait for no reply, and the sets that wait for a connection."""

    def __init__(self):
        self.idle = collections.deque()
        #: The key of each set, and the time from which its latency counts.
        self.queued = []


class Connection:
    def __init__(self, primary, socket):
        self.primary, self.socket = primary, socket
        #: The times of the sets in flight, and the part of their reply that has not arrived.
        self.due_times, self.expected = [], b""


class RedisClient:
    def __init__(self, shards, connections, stack, value=VALUE):
        self.set = command(b"SET", KEY % 0, value).replace(KEY % 0, KEY)
        self.wait, self.confirmed = b"", b""
        if shards.replicas:
            self.wait, self.confirmed = command(b"WAIT", b"%d" % shards.replicas, b"0"), b":%d\r\n" % shards.replicas

        self.epoll = stack.enter_context(select.epoll())
        self.primaries, self.connections = [Primary() for _ in shards.ports], {}
        for primary, port in zip(self.primaries, shards.ports):
            for _ in range(max(connections, MIN_CONNECTIONS)):
                connection = Connection(primary, stack.enter_context(connect(port)))
                # With a timeout, Python would poll the socket before each call.
                connection.socket.setblocking(True)
                primary.idle.append(connection)
                self.connections[connection.socket.fileno()] = connection
                self.epoll.register(connection.socket, select.EPOLLIN)

        # The timeout of epoll has steps of a millisecond, which are too coarse for a schedule.
        self.timer = os.timerfd_create(time.CLOCK_MONOTONIC)
        stack.callback(os.close, self.timer)
        self.epoll.register(self.timer, select.EPOLLIN)

    def write_from_callers(self, keys, callers):
        """Closed loop: each caller sends its next set when the previous one is confirmed."""
        start, submitted, latencies = time.monotonic(), 0, []
        while len(latencies) < len(keys):
            while submitted < min(len(keys), len(latencies) + callers):
                self.submit(keys[submitted], time.monotonic())
                submitted += 1
                self.send()
            latencies += [latency for _, latency in self.receive()]
            # With fewer connections than callers, some sets have waited for these replies.
            self.send()
        return report(latencies, time.monotonic() - start)

    def write_at_rate(self, keys, rate, warm_up=0):
        """Open loop: latency counts from the time at which a set was due. The first `warm_up` sets are not reported."""
        start, submitted, confirmed = time.monotonic(), 0, []
        os.timerfd_settime(self.timer, flags=os.TFD_TIMER_ABSTIME, initial=start, interval=1 / rate)
        while len(confirmed) < len(keys):
            confirmed += self.receive()
            # The margin of a microsecond covers the rounding of the timer.
            due = min(len(keys), int((time.monotonic() + 1e-6 - start) * rate) + 1)
            for number in range(submitted, due):
                self.submit(keys[number], start + number / rate)
            submitted = due
            self.send()
        os.timerfd_settime(self.timer, initial=0)
        seconds = time.monotonic() - start - warm_up / rate
        return report([latency for _, latency in sorted(confirmed)[warm_up:]], seconds)

    def submit(self, key, due):
        self.primaries[key % len(self.primaries)].queued.append((key, due))

    def send(self):
        for primary in self.primaries:
            if primary.queued and primary.idle:
                connection = primary.idle.popleft()
                connection.socket.sendall(b"".join([self.set % key for key, _ in primary.queued]) + self.wait)
                connection.due_times = [due for _, due in primary.queued]
                connection.expected = b"+OK\r\n" * len(primary.queued) + self.confirmed
                primary.queued.clear()

    def receive(self):
        """Waits for replies or the timer. Returns the due time and the latency of each set that is confirmed."""
        confirmed = []
        for descriptor, _ in self.epoll.poll():
            if descriptor == self.timer:
                os.read(self.timer, 8)
                continue

            connection = self.connections[descriptor]
            reply = connection.socket.recv(len(connection.expected))
            if not reply or not connection.expected.startswith(reply):
                sys.exit(f"redis-server has answered {reply[:200]!r}")
            connection.expected = connection.expected[len(reply) :]
            if not connection.expected:
                now = time.monotonic()
                confirmed += [(due, now - due) for due in connection.due_times]
                connection.primary.idle.append(connection)
        return confirmed


def report(latencies, seconds):
    """Like that of `embergrid bench`."""
    latencies, rows = sorted(latencies), len(latencies)
    ranks = {"p50_us": 0.5, "p99_us": 0.99, "p999_us": 0.999}
    percentiles = {name: latencies[int(rows * rank)] * 1e6 for name, rank in ranks.items()}
    return {"rows": rows, "ops_per_s": rows / seconds, "errors": 0} | percentiles
