"""A cluster of three nodes, which the stored.py of formats 4 and later record and open."""
import json, os, time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from fixture import ENV, HERE, TMP, Answers, node, request, sh, stored

NODES = ["one", "two", "three"]
Parts = dict[Callable[[Answers], None], str]  # the parts of a check, with the stored paths that each needs


def flags(name: str) -> str:
    """The node one has the ports of fleetd.toml."""
    n = NODES.index(name)
    port, ids = 7400 + 100 * n, 1577058304 + n * 2097152
    listeners = {"api-listen": 20, "advertise": 20, "http-listen": 21, "https-listen": 22, "ssh-listen": 23, "metrics-listen": 80}
    return "".join(f"--{flag} 127.0.0.1:{port + offset} " for flag, offset in listeners.items()) + (
        f"--name {name} --gateway-port {port + 24} --public-addresses 192.0.2.{n + 1} --frontend-ports {25 + n}500-{25 + n}999"
        f" --frontend-uids {790 + n}000-{790 + n}999 --container-ids {ids}-{ids + 2097151} --container-network 10.{213 + n}.0.0/16")


@contextmanager
def cluster(members: list[str]) -> Iterator[Callable[[str], None]]:
    """Commands go to the node one. Yields a function that reboots a node."""
    def reboot(name: str) -> None:
        socket = ENV["FLEET_SOCKET"]
        sh(f"fleetd stop --data-dir {TMP}/{name}")
        agents[name] = nodes.enter_context(node(name, flags(name)))
        ENV["FLEET_SOCKET"] = socket

    with ExitStack() as nodes:
        agents = {name: nodes.enter_context(node(name, flags(name))) for name in reversed(members)}
        try:
            yield reboot
        finally:
            # All stop at once, and without their agents, so that none takes over from another.
            for agent in agents.values():
                agent.terminate()
            for agent in agents.values():
                agent.wait()
            sh("".join(f"fleetd stop --data-dir {TMP}/{name} & " for name in members) + "wait")


def call(method: str, body: Answers) -> Answers:
    return request(f"dashboard.apps.example/api/v1/{method}", json.dumps(body), stored("token"))


def page(url: str) -> str:
    return request(f"{url}?{time.time()}")["body"]  # the query avoids the cache


def store(recorded: Answers, paths: str) -> None:
    """Writes the fixture: the answers, the stopped nodes and further paths."""
    (HERE / "expected.json").write_text(json.dumps(recorded, indent=1, ensure_ascii=False, sort_keys=True) + "\n")
    sh("date +%s > client/stopped && tar --numeric-owner --xattrs --no-wildcards-match-slash --anchored --exclude='*/run' --exclude='*/worker/builder'"
       f" -Sc {' '.join(NODES)} client {paths} | zstd -15 --long=30 -qf -o '{HERE}/stored.tar.zst'")


def check(parts: Parts) -> None:
    """Runs each part, or those in $ONLY, on a new copy of its paths."""
    by_name = {part.__name__: part for part in parts}
    for name in os.environ.get("ONLY", "").split() or by_name:
        part = by_name[name]
        sh(f"rm -rf {' '.join(NODES)} && zstd -qdc --long=30 '{HERE}/stored.tar.zst' | tar --numeric-owner --xattrs -x client {parts[part]}")
        part(json.loads((HERE / "expected.json").read_text()))
