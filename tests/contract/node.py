"""A real node, which scenarios set up and check over HTTP: without the client under test."""

import itertools
import json
import os
import socket
import subprocess
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from client import PATIENCE

BINARY = Path(os.environ.get("EMBERGRID_BINARY", Path(__file__).parents[2] / "target/debug/embergrid")).absolute()
#: The columns of all maps. The Java driver has the class of each.
COLUMNS = {
    "flag": "bool",
    "small": "i32",
    "n": "i64",
    "single": "f32",
    "wide": "f64",
    "text": "str",
    "blob": "bytes",
    "time": "timestamp",
    "vector": "vector<f32,2>",
    "ids": "list<i64>",
    "tags": "list<str>",
}
HTTP = build_opener(ProxyHandler({}))


class Node:
    def __init__(self):
        # A socket that is bound but does not listen keeps the port from other processes while the node is down.
        self._reservation = socket.socket()
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reservation.bind(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._reservation.getsockname()[1]}"
        self._numbers = itertools.count()
        self._process = None
        self._headers = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self._process:
            self.kill()
        self._reservation.close()

    def start(self, data=None):
        """Without a data directory, each start forms a new cluster."""
        command = [BINARY, "--json", "node", "--listen", self.address, "--peer-listen", "127.0.0.1:0"]
        command += ["--data-dir", data, "--durability", "sync"] if data else []
        settings = {"EMBERGRID_NODE__PARTITIONS": "2"}
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | settings)
        assert self._process.stdout.readline(), "the node has not started"
        return self

    def kill(self):
        self._process.kill()
        self._process.communicate()
        self._process = None

    def http(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"http://{self.address}/v1/{path}", data, self._headers, method=method)
        with HTTP.open(request, timeout=PATIENCE.seconds) as response:
            return json.loads(response.read() or "null")

    def create_map(self, name=None, key="i64", plain=False):
        name = name or f"map{next(self._numbers)}"
        columns = [{"name": column, "type": kind, "nullable": True} for column, kind in COLUMNS.items()]
        spec = {"kind": "plain"} if plain else {"key": {"name": "id", "type": key}, "columns": columns}
        self.http("PUT", f"maps/{name}", spec)
        return name

    def add_user(self, *grants):
        """Returns the name and the token. Later requests are those of the first user."""
        name = f"user{next(self._numbers)}"
        token = self.http("PUT", f"resources/user/{name}", {"grants": grants})["token"]
        self._headers.setdefault("authorization", f"Bearer {token}")
        return name, token

    def rotate(self, user):
        """Returns a new token. The previous one is valid until the next rotation."""
        return self.http("POST", f"users/{user}/rotate", {"overlap_ms": 3_600_000})["token"]

    def ca(self):
        return subprocess.check_output([BINARY, "--addr", self.address, "cluster", "ca"], text=True)
