"""A receiver of OTLP over HTTP, which decodes spans with OpenTelemetry's own protobuf classes."""

import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.trace.v1 import trace_pb2


def eventually(find):
    """Calls `find` until its result is true, and returns that."""
    deadline = time.monotonic() + 120
    while not (found := find()):
        assert time.monotonic() < deadline, "gave up waiting"
        time.sleep(0.05)
    return found


def to_dict(attributes) -> dict:
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in attributes}


@dataclass
class Span:
    message: trace_pb2.Span
    resource: dict

    @property
    def attributes(self) -> dict:
        return to_dict(self.message.attributes)

    @property
    def nanos(self) -> int:
        return self.message.end_time_unix_nano - self.message.start_time_unix_nano


class Collector(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.spans: list[Span] = []
        #: The path and the headers of the last request.
        self.last_request = None
        self.status = 200
        self.response = ExportTraceServiceResponse()
        #: While it is cleared, no request is answered.
        self.is_answering = threading.Event()
        self.is_answering.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_) -> None:
        self.is_answering.set()
        self.shutdown()
        self.server_close()

    def children(self, span_id: bytes) -> list[Span]:
        """Waits until a span has children, and returns them."""
        return eventually(lambda: [span for span in self.spans if span.message.parent_span_id == span_id])


class Handler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
        self.server.last_request = self.path, self.headers
        self.server.spans += [
            Span(span, to_dict(of_resource.resource.attributes))
            for of_resource in request.resource_spans
            for of_scope in of_resource.scope_spans
            for span in of_scope.spans
        ]

        self.server.is_answering.wait()
        body = self.server.response.SerializeToString()
        self.send_response(self.server.status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_) -> None:
        pass
