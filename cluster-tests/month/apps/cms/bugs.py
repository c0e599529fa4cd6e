"""Wagtail with the bugs of its team. POST /bugs/NAME?EXPIRY triggers one in the frontend that gets the request, and returns its name."""

import contextlib
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from blog.wsgi import application as wagtail  # type: ignore  # only the image has it

VERSION = Path("VERSION").read_text()
if "crashes" in VERSION:
    raise KeyError("API_KEY")


def leak() -> None:
    leaked = []
    while True:
        leaked.append(b"x" * (4 << 20))
        time.sleep(0.1)


def hang() -> None:
    time.sleep(0.5)  # the response leaves first
    os.killpg(0, signal.SIGSTOP)


def log() -> None:
    with open("debug.log", "ab", buffering=0) as file:
        while True:
            with contextlib.suppress(OSError):
                file.write(b"DEBUG retrying\n" * 400_000)
            time.sleep(0.05)


BUGS = {f"/bugs/{it.__name__}": it for it in (leak, hang, log)}


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    if "fails" in VERSION:
        raise KeyError("API_KEY")
    if (bug := BUGS.get(environ["PATH_INFO"])) and time.time() < float(environ["QUERY_STRING"]):
        threading.Thread(target=bug, daemon=True).start()
        start_response("202 Accepted", [])
        return [socket.gethostname().encode()]
    response: Iterable[bytes] = wagtail(environ, start_response)
    return response
