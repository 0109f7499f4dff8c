"""What the tests of Kafka share."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from clients import producer
from harness import PATIENCE_S, eventually


def connection(kafka):
    return f'[connection.kafka]\ntype = "kafka"\nbrokers = ["{kafka.address}"]\n'


def source(topic, more="", name="in"):
    return f'[source.{name}]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "readings"\n{more}\n'


def sink(topic, map="readings"):
    return f'[sink.out]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "{map}"\n'


def send(kafka, topic, records):
    """Sends records that are given as the arguments of `Producer.produce`."""
    client = producer(kafka)
    for record in records:
        client.produce(topic, **record)
    assert client.flush(PATIENCE_S) == 0


@contextmanager
def serving(answers, port=0):
    """The URL of a web server that answers each path with a status and a JSON document."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("content-length", 0)))
            status, document = answers.get(self.path.split("?")[0], (404, {"error_code": 40403}))
            body = json.dumps(document).encode()
            self.send_response(status)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def table(name, columns, affinity=None):
    """A map whose key and columns are given as `id i64, note str?`. A question mark allows null."""
    (key, key_type), *rest = (column.split() for column in columns.split(", "))
    specs = (f'{{ name = "{column}", type = "{type.rstrip("?")}", nullable = {json.dumps("?" in type)} }}' for column, type in rest)
    more = f', affinity = "{affinity}"' if affinity else ""
    return f'[map.{name}]\nkey = {{ name = "{key}", type = "{key_type}"{more} }}\ncolumns = [{", ".join(specs)}]\n'


def errors(grid, connector):
    return [letter["error"] for letter in grid.rows(f"{connector}-dead")]


def until_error(grid, connector, state, text):
    def check():
        status = grid.status(connector)
        assert status["state"] == state and text in status["error"], status

    eventually(check)
