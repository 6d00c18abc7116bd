"""An OTLP/HTTP receiver that decodes requests with OpenTelemetry's own protobuf definitions.

It prints its port, and then one line of JSON for each span. It answers its first request with 503. With a certificate
and a key as arguments, it uses TLS.
"""

import gzip
import json
import ssl
import sys
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, HTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import KeyValue


def texts(attributes: Iterable[KeyValue]) -> dict[str, str]:
    return {attribute.key: attribute.value.string_value for attribute in attributes}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    is_first = True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        if not Handler.is_first:
            self.print_spans(ExportTraceServiceRequest.FromString(body))
        self.send_response(503 if Handler.is_first else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()
        Handler.is_first = False

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Keeps the test's output free of an access log."""

    def print_spans(self, request: ExportTraceServiceRequest) -> None:
        for resource in request.resource_spans:
            for span in (span for scope in resource.scope_spans for span in scope.spans):
                line = {
                    "request": [self.path, self.headers["Content-Type"], self.headers["Authorization"]],
                    "resource": texts(resource.resource.attributes),
                    "trace": span.trace_id.hex(),
                    "id": span.span_id.hex(),
                    "parent": span.parent_span_id.hex(),
                    "state": span.trace_state,
                    "name": span.name,
                    "kind": span.SpanKind.Name(span.kind),
                    "status": span.status.StatusCode.Name(span.status.code),
                    "times": [span.start_time_unix_nano, span.end_time_unix_nano],
                    "attributes": texts(span.attributes),
                }
                print(json.dumps(line), flush=True)


server = HTTPServer(("127.0.0.1", 0), Handler)
if len(sys.argv) > 1:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[1], sys.argv[2])
    server.socket = context.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
