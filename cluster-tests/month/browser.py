"""A visitor's browser, which finds the servers in DNS and gives up after 10 s."""

import contextlib
import errno
import random
import selectors
import socket
import ssl
import time
from dataclasses import dataclass
from functools import cache
from http.client import HTTPConnection, HTTPException

from machines import WORK, Failure

PATIENCE = 10
TTL = 60  # of the zone in servers.sh, and of the records that fleet writes
# A browser with RFC 8305 tries the next address sooner. Others wait until the kernel gives up.
NEXT_ADDRESS = 1


@cache
def trust() -> ssl.SSLContext:
    return ssl.create_default_context(cafile=WORK / "issuer.pem")


class Host:
    """A name, as a caching resolver knows it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._addresses: list[str] = []
        self._expires = 0.0

    def addresses(self) -> list[str]:
        if time.monotonic() > self._expires:
            self._addresses, self._expires = socket.gethostbyname_ex(self.name)[2], time.monotonic() + TTL
        return random.sample(self._addresses, len(self._addresses))


@dataclass(frozen=True)
class Response:
    location: str
    text: str


@dataclass(frozen=True)
class Tab:
    """The requests of one visit, which must all end by the deadline."""

    host: Host
    cookies: dict[str, str]
    deadline: float

    def ask(self, method: str, path: str, status: int, body: str | None = None, **headers: str) -> Response:
        headers |= {
            "Origin": f"https://{self.host.name}",
            "Cookie": "; ".join(f"{name}={it}" for name, it in self.cookies.copy().items()),
        }
        if method == "POST":
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        try:
            with contextlib.closing(HTTPConnection(self.host.name)) as connection:
                connection.sock = self._connect()
                connection.request(method, path, body, headers)
                connection.sock.settimeout(self._time_left())
                response = connection.getresponse()
                text = response.read().decode(errors="replace")
                self._time_left()
        except (OSError, HTTPException) as error:
            raise Failure(f"{method} {path}: {error!r}") from error
        if response.status != status:
            raise Failure(f"{method} {path}: {response.status} {' '.join(text.split())[:200]}")
        for line in response.headers.get_all("Set-Cookie", []):
            name, _, value = line.split(";")[0].partition("=")
            self.cookies[name] = value
        return Response(response.headers.get("Location", ""), text)

    def _connect(self) -> socket.socket:
        """As in RFC 8305, an attempt continues while the next address is tried."""
        addresses = self.host.addresses()
        untried = addresses.copy()
        with contextlib.ExitStack() as streams, selectors.DefaultSelector() as attempts:
            while untried or attempts.get_map():
                if untried:
                    stream = streams.enter_context(socket.socket())
                    stream.setblocking(False)
                    if stream.connect_ex((untried.pop(0), 443)) != errno.EINPROGRESS:
                        continue
                    attempts.register(stream, selectors.EVENT_WRITE, stream)
                for attempt, _ in attempts.select(min(NEXT_ADDRESS, self._time_left())):
                    stream = attempts.unregister(attempt.fileobj).data
                    if not stream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                        stream.settimeout(self._time_left())
                        return trust().wrap_socket(stream, server_hostname=self.host.name)
        raise ConnectionError(f"none of {addresses} accepts a connection")

    def _time_left(self) -> float:
        left = self.deadline - time.monotonic()
        if left <= 0:
            raise TimeoutError("the visitor has left")
        return left
