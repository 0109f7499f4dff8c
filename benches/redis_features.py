"""The features of items and users in Redis primaries on loopback, for a client that runs the model itself."""

import subprocess
import sys

import numpy as np
import redis
from processes import free_addresses
from redis_shards import connect


class RedisFeatures:
    """Each row is stored twice: as a hash with a field for each feature, and as one string of packed 32-bit floats. Rows are
    sharded by id. A read is one round trip: every primary gets its request before the first reply is read."""

    def __init__(self, shards, items, users, stack):
        if not redis.utils.HIREDIS_AVAILABLE:
            sys.exit("redis-py is much slower without its parser in C: `pip install hiredis`")
        self.connections = [self.start(int(address.split(":")[1]), stack) for address in free_addresses(shards)]
        self.item_width = items.shape[1]
        for prefix, rows in (b"item", items), (b"user", users):
            commands = [[] for _ in self.connections]
            for number, row in enumerate(rows):
                fields = [word for field in enumerate(map(str, row)) for word in field]
                commands[number % shards] += [("SET", b"packed-%s:%d" % (prefix, number), row.tobytes()), ("HSET", b"%s:%d" % (prefix, number), *fields)]
            self.pipeline(commands)

    @staticmethod
    def start(port, stack):
        arguments = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        stack.callback(stack.enter_context(subprocess.Popen(arguments, stdout=subprocess.DEVNULL)).kill)
        connect(port).close()
        connection = redis.Connection(host="127.0.0.1", port=port)
        stack.callback(connection.disconnect)
        return connection

    def pipeline(self, commands):
        """Sends each primary its commands, and returns the replies of each."""
        for connection, own in zip(self.connections, commands):
            connection.send_packed_command(connection.pack_commands(own))
        return [[connection.read_response() for _ in own] for connection, own in zip(self.connections, commands)]

    def read_packed(self, user, items):
        """One `MGET` for each primary. Returns the items in another order, and the model's input for them."""
        items, keys = self.by_shard(b"packed-", user, items)
        user_row, item_rows = self.split(user, [values for (values,) in self.pipeline([[("MGET", *own)] for own in keys])])
        return items, self.features(np.frombuffer(user_row, "f4"), np.frombuffer(b"".join(item_rows), "f4"))

    def read_hashes(self, user, items):
        """Like `read_packed`, with an `HVALS` for each row. A small hash keeps the order of its fields."""
        items, keys = self.by_shard(b"", user, items)
        user_row, item_rows = self.split(user, self.pipeline([[("HVALS", key) for key in own] for own in keys]))
        values = np.fromstring(b" ".join(map(b" ".join, item_rows)), "f4", sep=" ")
        return items, self.features(np.array(user_row, "f4"), values)

    def by_shard(self, layout, user, items):
        """The items in the order of their shards, and the keys of each shard. The user's key is the last of its shard."""
        shards = len(self.connections)
        groups = [items] if shards == 1 else [[item for item in items if item % shards == shard] for shard in range(shards)]
        item_key = layout + b"item:%d"
        keys = [[item_key % item for item in group] for group in groups]
        keys[user % shards].append(layout + b"user:%d" % user)
        return sum(groups, []), keys

    def split(self, user, rows):
        """The user's row, and those of the items."""
        return rows[user % len(rows)].pop(), sum(rows, [])

    def features(self, user, items):
        items = items.reshape(-1, self.item_width)
        return np.hstack([items, np.broadcast_to(user, (len(items), len(user)))])
