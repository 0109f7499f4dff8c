"""Redis primaries with replicas on loopback, and a client whose sets count once `WAIT` has confirmed every copy."""

import contextlib
import itertools
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from processes import free_addresses

KEYS = 100_000
VALUE = b"x" * 128
START_SECONDS = 60
#: Redis's counterpart of each durability.
PERSISTENCE = {"off": [], "async": ["--appendonly", "yes", "--appendfsync", "everysec"]}


def command(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def connect(port):
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionRefusedError):
            connection = socket.create_connection(("127.0.0.1", port), timeout=START_SECONDS)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return connection
        time.sleep(0.05)
    sys.exit(f"redis-server does not listen after {START_SECONDS} s")


class RedisShards:
    """The cheapest arrangement for Redis: the sets of all callers form a round, and each primary gets its share in one write, with
    one `WAIT`. The rounds are encoded in advance."""

    def __init__(self, shards, copies, durability, round_size, stack):
        self.pids, self.connections, self.replicas, self.round_size = [], [], copies - 1, round_size
        #: The ports of the primaries.
        self.ports = []
        ports = (address.split(":")[1] for address in free_addresses(shards * copies))
        for primary in ports:
            self.start(primary, PERSISTENCE[durability], stack)
            self.ports.append(primary)
            connection = stack.enter_context(connect(primary))
            self.connections.append((connection, stack.enter_context(connection.makefile("rb"))))
            for replica in itertools.islice(ports, self.replicas):
                self.start(replica, [*PERSISTENCE[durability], "--replicaof", "127.0.0.1", primary], stack)
        keys = random.Random(0).sample(range(KEYS), KEYS)
        starts = range(0, KEYS - round_size + 1, round_size)
        self.rounds = itertools.cycle([list(self.encode(keys[start : start + round_size])) for start in starts])

    def start(self, port, options, stack):
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        # A rewrite of the log would run in a child process, whose time is not counted.
        fixed = ["--save", "", "--repl-diskless-sync-delay", "0", "--auto-aof-rewrite-percentage", "0"]
        arguments = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", directory, *fixed, *options]
        server = stack.enter_context(subprocess.Popen(arguments, stdout=subprocess.DEVNULL))
        stack.callback(server.kill)
        self.pids.append(server.pid)

    def encode(self, keys):
        """For each primary that has some of the keys: its connection, the request and the expected reply."""
        wait, confirmed = (command(b"WAIT", b"%d" % self.replicas, b"0"), b":%d\r\n" % self.replicas) if self.replicas else (b"", b"")
        for shard, connection in enumerate(self.connections):
            if sets := [command(b"SET", b"key:%012d" % key, VALUE) for key in keys if key % len(self.connections) == shard]:
                yield connection, b"".join(sets) + wait, b"+OK\r\n" * len(sets) + confirmed

    def run(self, sets):
        """Writes about so many sets. The report is like that of `embergrid bench`."""
        seconds = []
        for shares in itertools.islice(self.rounds, sets // self.round_size):
            start = time.perf_counter()
            for (connection, _), request, _ in shares:
                connection.sendall(request)
            for (_, replies), _, expected in shares:
                if (reply := replies.read(len(expected))) != expected:
                    sys.exit(f"redis-server has answered {reply[:200]!r}")
            seconds.append(time.perf_counter() - start)
        rows = len(seconds) * self.round_size
        return {"rows": rows, "ops_per_s": rows / sum(seconds), "p50_us": statistics.median(seconds) * 1e6}
