"""A TCP relay in front of a node, which can hold back the node's replies."""

import socket
import threading
from contextlib import contextmanager, suppress
from socketserver import ThreadingTCPServer


class Relay(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self._target = tuple(node.address.split(":"))
        self._passes_replies = threading.Event()
        self._passes_replies.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self):
        self.shutdown()
        super().server_close()

    @contextmanager
    def holding_replies(self):
        self._passes_replies.clear()
        try:
            yield
        finally:
            self._passes_replies.set()

    def finish_request(self, client, _):
        with socket.create_connection(self._target) as node:
            threading.Thread(target=_copy, args=(client, node), daemon=True).start()
            _copy(node, client, self._passes_replies.wait)


def _copy(source, sink, wait=lambda: None):
    with suppress(OSError):
        while chunk := source.recv(1 << 16):
            wait()
            sink.sendall(chunk)
        sink.shutdown(socket.SHUT_WR)
