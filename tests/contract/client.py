"""Remote control of a client, through a driver that uses only its public API.

A driver reads requests as JSON lines, runs them concurrently, and answers each with one line:

    {"id": 7, "on": 2, "call": "get", "key": 1}
    {"id": 7, "result": {"version": 3, "value": {"n": 5}}}    or    {"id": 7, "error": CLASS, "message": ".."}

A call that makes a client, a map or a subscription has the result `{"object": ID}`, which later calls name as `on`.
A batch has a result for each element, or the class of its error. `tagged.py` has the forms of values.
"""

import itertools
import json
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from select import select

import pytest
import tagged

#: The limit of any wait, which only a failing test reaches.
PATIENCE = timedelta(seconds=60)


class ClientError(Exception):
    """Its arguments are the class and the message."""


@contextmanager
def fails(*classes, match=None):
    """Expects an error of one of these classes."""
    with pytest.raises(ClientError, match=match) as raised:
        yield
    assert raised.value.args[0] in classes, raised.value


class Driver:
    def __init__(self, command):
        self._process = subprocess.Popen(
            command, cwd=Path(__file__).parent, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self._ids = itertools.count(1)
        self._replies = {}
        self._unread = b""

    def start(self, request):
        """Sends a request, and returns a function that waits for its result, or raises `TimeoutError`."""
        number = next(self._ids)
        self._process.stdin.write(json.dumps(tagged.encode(request | {"id": number})).encode() + b"\n")
        self._process.stdin.flush()
        return lambda patience=PATIENCE: self._result(number, patience)

    def stop(self):
        self._process.kill()
        self._process.communicate()

    def _result(self, number, patience):
        while number not in self._replies:
            self._read(patience)
        reply = self._replies.pop(number)
        if "error" in reply:
            raise ClientError(reply["error"], reply["message"])
        return reply["result"]

    def _read(self, patience):
        if not select([self._process.stdout], [], [], patience.total_seconds())[0]:
            raise TimeoutError("the driver does not answer")
        assert (chunk := self._process.stdout.read1()), "the driver has ended"
        *lines, self._unread = (self._unread + chunk).split(b"\n")
        for line in lines:
            reply = json.loads(line, object_hook=self._decode)
            self._replies[reply["id"]] = reply

    def _decode(self, members):
        match members:
            case {"object": number}:
                return Remote(self, number)
            case {"version": version, "value": dict(columns)}:
                return Stored(version, {name: value for name, value in columns.items() if value is not None})
            case {"version": version, "value": value}:
                return Stored(version, value)
        return tagged.decode(members)


@dataclass
class Stored:
    version: int
    #: The columns that are not null, or the bytes of a plain map.
    value: dict | bytes


@dataclass
class Remote:
    """An object in a driver. Its methods are the driver's calls."""

    driver: Driver
    number: int = 0

    def start(self, call, **arguments):
        return self.driver.start({"on": self.number, "call": call} | arguments)

    def __getattr__(self, call):
        if call.startswith("_"):
            raise AttributeError(call)
        return lambda **arguments: self.start(call, **arguments)()
