"""The HTTP server of web and api. Like many programs, it exits at once on SIGTERM."""

from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Response = tuple[int, str]


def serve(place_order: Callable[[str, bytes], Response]) -> None:
    """Answers `POST /orders/ID` with `place_order(ID, body)`, and any GET with "ok"."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.reply(200, "ok")

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            order = self.path.removeprefix("/orders/")
            self.reply(*(place_order(order, body) if order.isalnum() else (404, "not found")))

        def reply(self, status: int, text: str) -> None:
            body = text.encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    # The default of 5 drops connections when the ingress releases the requests that it has held.
    ThreadingHTTPServer.request_queue_size = 1024
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
