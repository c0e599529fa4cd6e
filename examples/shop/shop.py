"""A small app that shuts down gracefully, so that a deploy loses no request.

It needs only Python 3.9. Both services of fleet.yml run this file and read SERVICE, RELEASE and
PORT from the environment.

It implements HTTP/1.1 on asyncio because http.server needs several times as much CPU per request,
and the tests send hundreds of requests per second on a machine that also runs a cluster.
"""

import asyncio
import concurrent.futures
import json
import os
import pathlib
import signal
import sys
import time
from urllib.parse import parse_qs, urlsplit

SERVICE = os.environ.get("SERVICE", "www")
RELEASE = os.environ.get("RELEASE", "none")
HOST = os.environ.get("HOST", "0.0.0.0")
PORT = int(os.environ.get("PORT", "8000"))
VERSION = (pathlib.Path(__file__).parent / "VERSION").read_text().strip()

# Simulated faults; see README.md.
FAIL = os.environ.get("FAIL", "")
FAIL_MODES = ("", "exit", "never-listen", "wrong-port", "unhealthy", "flap", "crash", "errors", "memory")
FAIL_AFTER = int(os.environ.get("FAIL_AFTER_MS", "3000")) / 1000
SLOW_START = int(os.environ.get("SLOW_START_MS", "0")) / 1000

MAX_HEAD = 16 * 1024
MAX_BODY = 1024 * 1024
# After SIGTERM an idle connection stays open this long, because a request may be in transit.
LINGER = 0.5

REASONS = {
    200: "OK",
    400: "Bad Request",
    404: "Not Found",
    405: "Method Not Allowed",
    411: "Length Required",
    413: "Content Too Large",
    431: "Request Header Fields Too Large",
    500: "Internal Server Error",
}
IDENTITY = {
    "app": "shop",
    "service": SERVICE,
    "version": VERSION,
    "release": RELEASE,
    "pid": os.getpid(),
    "port": PORT,
}
VERSION_JSON = (json.dumps(IDENTITY) + "\n").encode()
WELCOME = f"shop {SERVICE}, version {VERSION}, release {RELEASE}\n".encode()
IDENTITY_HEADERS = f"X-Version: {VERSION}\r\nX-Release: {RELEASE}\r\nX-Pid: {os.getpid()}\r\n"


class Connection(asyncio.Protocol):
    """A client connection. Its requests are handled in order."""

    def __init__(self, shop):
        self.shop = shop
        self.received = bytearray()
        self.answering = None
        self.transport = None
        self.close_after = False

    def connection_made(self, transport):
        self.transport = transport
        self.shop.connections.add(self)

    def connection_lost(self, _error):
        if self.answering:
            self.answering.cancel()
        self.shop.remove_connection(self)

    def data_received(self, data):
        self.received += data
        if self.answering is None:
            self.proceed()
        elif len(self.received) > MAX_HEAD + MAX_BODY:
            self.transport.pause_reading()

    def proceed(self):
        """Handles the complete requests in the buffer."""
        while self.answering is None and not self.transport.is_closing():
            request = self.take_request()
            if request is None:
                return
            answer = self.shop.answer(*request)
            if asyncio.iscoroutine(answer):
                self.answering = asyncio.ensure_future(self.finish(answer))
            else:
                self.respond(*answer)

    def take_request(self):
        """Returns the next request as (method, path, query), or None if it is incomplete."""
        end = self.received.find(b"\r\n\r\n")
        if end < 0:
            if len(self.received) > MAX_HEAD:
                self.refuse(431)
            return None
        lines = self.received[:end].decode("latin-1").split("\r\n")
        parts = lines[0].split(" ")
        if len(parts) != 3 or not parts[2].startswith("HTTP/1."):
            return self.refuse(400)
        fields = {}
        for line in lines[1:]:
            name, _, value = line.partition(":")
            fields[name.lower()] = value.strip()
        if "transfer-encoding" in fields:
            return self.refuse(411)
        length = fields.get("content-length", "0")
        if not length.isdigit():
            return self.refuse(400)
        if int(length) > MAX_BODY:
            return self.refuse(413)
        total = end + 4 + int(length)
        if len(self.received) < total:
            return None
        del self.received[:total]
        self.transport.resume_reading()
        connection = fields.get("connection", "").lower()
        self.close_after = connection == "close" or (
            parts[2] == "HTTP/1.0" and connection != "keep-alive"
        )
        url = urlsplit(parts[1])
        return parts[0], url.path, url.query

    def refuse(self, status):
        self.close_after = True
        self.respond(status, b"")

    async def finish(self, answer):
        try:
            await send_when_ready(self, answer)
        finally:
            self.answering = None
        self.proceed()

    def respond(self, status, body, content_type="text/plain; charset=utf-8"):
        self.head(status, f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n", body)
        self.end()

    def head(self, status, fields, body=b""):
        """Writes the head and `body` together, so that they share a TCP segment."""
        self.close_after = self.close_after or self.shop.stopping
        closing = "Connection: close\r\n" if self.close_after else ""
        head = f"HTTP/1.1 {status} {REASONS[status]}\r\n{fields}{IDENTITY_HEADERS}{closing}\r\n"
        self.transport.write(head.encode("latin-1") + body)

    def end(self):
        if self.close_after:
            self.transport.close()

    def close_if_idle(self):
        if self.answering is None and not self.received:
            self.transport.close()


async def send_when_ready(connection, answer):
    """Awaits a slow handler, which returns a response or a function that writes one."""
    response = await answer
    if callable(response):
        await response(connection)
    else:
        connection.respond(*response)


class Shop:
    """The request handlers, and the server's start and shutdown."""

    def __init__(self):
        self.connections = set()
        self.stopping = False
        self.stopped = None
        self.checks = 0
        self.broken = False
        # One thread, so that /work uses at most one core.
        self.cpu_worker = concurrent.futures.ThreadPoolExecutor(max_workers=1)
        # Created in run(): Python 3.9 binds a lock to the event loop that exists at its creation.
        self.till_lock = None

    def answer(self, method, path, query):
        """Returns a response as (status, body), or a coroutine that produces one."""
        if method not in ("GET", "POST"):
            return 405, b"only GET and POST\n"
        if path == "/health":
            return self.health()
        if self.broken:
            return 500, b"fails because FAIL is set\n"
        if path == "/":
            return 200, WELCOME
        if path == "/version":
            return 200, VERSION_JSON, "application/json"
        if path in SLOW:
            try:
                ms = int(parse_qs(query).get("ms", ["100"])[0])
            except ValueError:
                ms = -1
            if not 0 <= ms <= 60_000:
                return 400, b"ms must be a number from 0 to 60000\n"
            return SLOW[path](self, ms)
        return 404, b"no such page\n"

    def health(self):
        """With FAIL=flap, two checks succeed and the next four fail."""
        self.checks += 1
        failing = FAIL == "unhealthy" or FAIL == "flap" and self.checks % 6 in (0, 3, 4, 5)
        return (500, b"unhealthy on request\n") if failing else (200, b"ok\n")

    async def work(self, ms):
        """Uses ms milliseconds of CPU time."""
        await asyncio.get_running_loop().run_in_executor(self.cpu_worker, burn, ms / 1000)
        return 200, f"worked {ms} ms in version {VERSION}\n".encode()

    async def till(self, ms):
        """Serves one request at a time, so that requests queue without using CPU."""
        async with self.till_lock:
            await asyncio.sleep(ms / 1000)
        return 200, f"paid in {ms} ms in version {VERSION}\n".encode()

    async def slow(self, ms):
        await asyncio.sleep(ms / 1000)
        return 200, f"waited {ms} ms in version {VERSION}\n".encode()

    async def stream(self, ms):
        """Sends ten lines over ms milliseconds."""

        async def write(connection):
            connection.head(200, "Content-Type: text/plain\r\nTransfer-Encoding: chunked\r\n")
            for number in range(1, 11):
                await asyncio.sleep(ms / 10_000)
                line = f"{number} of 10 from version {VERSION}\n".encode()
                connection.transport.write(b"%x\r\n%s\r\n" % (len(line), line))
            connection.transport.write(b"0\r\n\r\n")
            connection.end()

        return write

    def remove_connection(self, connection):
        self.connections.discard(connection)
        if self.stopping and not self.connections:
            self.stopped.set()

    async def run(self):
        loop = asyncio.get_running_loop()
        self.stopped = asyncio.Event()
        self.till_lock = asyncio.Lock()
        terminated = asyncio.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, terminated.set)
        await wait_for(terminated, SLOW_START)
        if FAIL == "never-listen":
            log("is not going to listen because FAIL is set")
            await terminated.wait()
        if terminated.is_set():
            return
        # Port 0 makes the kernel choose a free port.
        port = 0 if FAIL == "wrong-port" else PORT
        server = await loop.create_server(lambda: Connection(self), HOST, port, backlog=1024)
        log(f"listens on {HOST}:{server.sockets[0].getsockname()[1]}")
        if FAIL == "crash":
            loop.call_later(FAIL_AFTER, crash)
        if FAIL == "errors":
            loop.call_later(FAIL_AFTER, setattr, self, "broken", True)
        if FAIL == "memory":
            loop.call_later(FAIL_AFTER, leak)
        await terminated.wait()
        log("is stopping")
        self.stopping = True
        server.close()
        await self.drain()
        log("has finished all requests")

    async def drain(self):
        """Waits until all requests have finished. fleet's termination grace limits the time."""
        if not self.connections:
            return
        await wait_for(self.stopped, LINGER)
        for connection in list(self.connections):
            connection.close_if_idle()
        if self.connections:
            await self.stopped.wait()


# Handlers that take a duration as ?ms=.
SLOW = {"/work": Shop.work, "/till": Shop.till, "/slow": Shop.slow, "/stream": Shop.stream}


def burn(seconds):
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        sum(range(1000))


async def wait_for(event, seconds):
    try:
        await asyncio.wait_for(event.wait(), seconds)
    except asyncio.TimeoutError:
        pass


def crash():
    log("crashes because FAIL is set")
    os._exit(70)


def leak():
    log("takes 256 MiB because FAIL is set")
    leak.memory = b"x" * (256 << 20)


def log(text):
    print(f"{SERVICE} version {VERSION} {text}", flush=True)


def main():
    if FAIL not in FAIL_MODES:
        sys.exit(f"FAIL must be one of {', '.join(FAIL_MODES[1:])}")
    if FAIL == "exit":
        sys.exit("exits at once because FAIL is set")
    asyncio.run(Shop().run())


if __name__ == "__main__":
    main()
