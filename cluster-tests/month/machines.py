"""Operates the machines of servers.sh."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

WORK, SEED = Path(os.environ["WORK"]), int(os.environ["SEED"])
GATEWAY = "203.0.113.254"
COMMAND_TIMEOUT = 900
T = TypeVar("T")


class Failure(Exception):
    """A command or a wait has not ended as it should."""


def say(words: str) -> None:
    print(f"{time.strftime('%T')} seed {SEED}: {words}", flush=True)


def until(what: str, seconds: float, attempt: Callable[[], T], pause: float = 3) -> T:
    """Repeats `attempt` until it raises no Failure."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"waited {seconds} s for {what}: {failure}") from failure
        time.sleep(pause)


def outside(*words: str) -> None:
    subprocess.run(words, check=True)


def call(function: str, *arguments: str) -> None:
    outside("cluster-tests/month/servers.sh", "--call", function, *arguments)


def root_of(machine: str) -> Path:
    return Path("/proc", (WORK / f"{machine}.pid").read_text().strip(), "root")


def attempt(machine: str, command: str, is_logged: bool = True) -> subprocess.CompletedProcess[str]:
    enter = ["nsenter", "--all", "--target", root_of(machine).parent.name]
    environment = ["env", "-i", "-C", "/root", "HOME=/root", "USER=root", "LANG=C.UTF-8", "PATH=/usr/sbin:/usr/bin"]
    words = [*enter, *environment, "timeout", str(COMMAND_TIMEOUT), "bash", "-c", command]
    result = subprocess.run(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if is_logged:
        with (WORK / "commands.log").open("a") as log:
            log.write(f"{time.strftime('%T')} {machine}$ {command}\n{result.stdout}status {result.returncode}\n")
    return result


def run(machine: str, command: str, is_logged: bool = True) -> str:
    result = attempt(machine, command, is_logged)
    if result.returncode != 0:
        raise Failure(f"{machine}$ {command}: status {result.returncode}: {result.stdout[-1500:]}")
    return result.stdout


def laptop(command: str, is_logged: bool = True) -> str:
    return run("laptop", command, is_logged)


def ssh_address(server: str) -> str:
    return "admin@two" if server == "two" else f"root@{server}"


def shut_down(server: str) -> None:
    def is_off() -> None:
        if root_of(server).exists():
            raise Failure("it still runs")

    attempt(server, "systemctl reboot")  # the shutdown can end this command too
    until(f"{server} to shut down", 300, is_off, pause=0.5)
    call("power_off", server)


def own_memory(server: str) -> int:
    """Returns the anonymous memory of the processes of fleetd."""
    total = 0
    for process in (root_of(server) / "proc").glob("[0-9]*"):
        try:
            if (process / "exe").readlink().name.startswith("fleetd"):
                total += int((process / "status").read_text().split("RssAnon:")[1].split()[0]) << 10
        except (OSError, IndexError):
            continue  # it has exited
    return total


def own_disk(server: str) -> int:
    """Returns the size of the data directory, without the apps' data, builds and logs."""
    excluded = [f"--exclude={it}" for it in ("volumes", "blobs", "worker", "builder", "apps")]
    result = subprocess.run(["du", "-sxB1", *excluded, root_of(server) / "var/lib/fleet"], capture_output=True, text=True)
    return int((result.stdout or "0").split()[0])
