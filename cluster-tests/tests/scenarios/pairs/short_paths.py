"""Fails unless both stores see the router of this container as their client, as only a short path makes them."""

import socket
import struct
from pathlib import Path

import store

routes = [line.split() for line in Path("/proc/net/route").read_text().splitlines()]
[router] = [socket.inet_ntoa(struct.pack("I", int(route[2], 16))) for route in routes if route[1] == "00000000"]
clients = [store.sql("SELECT host(inet_client_addr())")[0][0], store.queue.client_info()["addr"].split(":")[0]]
assert clients == [router, router], (clients, router)
