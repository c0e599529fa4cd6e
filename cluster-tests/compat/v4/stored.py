#!/usr/bin/env python3
"""Stored format 4 (commit 5fdf9e51): what it adds to format 3. fill.sh and fleet.yml show what is stored.

  stored.py check BIN    opens three stored nodes, then only two; restores the bucket; imports both exports
  stored.py make BIN     records them

As in ../v3, the nodes are opened with the clock of the recording, and the restore and the imports run at today's date.
ONLY=reopen, failover, restore or imports checks one part. Needs what ../v3 needs, and knot.
"""
import re, sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from fixture import BUCKET, HERE, TMP, VOLATILE, Answers, Hook, bucket, compare, fleet, main, names, past, request, rows, sh, spawn
from nodes import NODES, Parts, call, check, cluster, page, store

# Fields that are worded for people, or follow the clock, a restart or a new placement. They must exist, with any value.
VOLATILE += """text message remedy guide summary warnings reason updated used_bytes disk_bytes lag_bytes age_ms paused_ms process
    standby_process resources/*/address archive/failure muted/*/since periods/*/until""".split()
VOLATILE += "counts/worker services/2/desired services/2/healthy services/2/running frontends frontends_desired".split()  # a slow query starts a worker
COMMANDS = ["apps", "builds", "builds -a idle", "releases", "env --reveal", "env --service web", "env describe prod", "scale",
            "resources", "resources url main", "volumes", "cluster protect --dry-run", "cluster dns",
            "cluster backup drill --last", "notifications heartbeat"]
PROD = {"app": "store", "environment": "prod"}
CALLS: list[tuple[str, Answers]] = [("Builds/GetManifestFiles", PROD), ("Offsite/GetDrills", {}), ("Exports/CheckApp", PROD)]
WEB, FILES = "web.prod.store.apps.example", "files.prod.store.apps.example"
DNS_KEY = "c3RvcmVkIGZvcm1hdCA0"
heartbeats = {"heartbeat": False}


class Monitor(Hook):
    def do_GET(self) -> None:
        heartbeats[self.path[1:]] = True
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def name_server() -> Iterator[None]:
    """Its zone has the address of one node. The cluster adds the others, with the stored key."""
    sh(f"rm -rf dns && mkdir dns && echo hmac-sha256:fleet:{DNS_KEY} > dns/key")
    (TMP / "dns/zone").write_text("@ SOA ns hostmaster 1 60 60 60 1\n@ NS ns\nns A 127.0.0.1\n* A 192.0.2.3\n")
    (TMP / "dns/knot.conf").write_text(
        f"server:\n  rundir: {TMP}/dns\n  listen: 127.0.0.1@53\ndatabase:\n  storage: {TMP}/dns\n"
        f"key:\n- id: fleet\n  algorithm: hmac-sha256\n  secret: {DNS_KEY}\nacl:\n- id: all\n  key: fleet\n  action: update\n"
        f"zone:\n- domain: apps.example\n  file: {TMP}/dns/zone\n  acl: all\n")
    clock = "".join(map(str, TMP.glob("past/clock.so")))  # the signature of an update has its time
    server = spawn(f"env LD_PRELOAD={clock} knotd -c dns/knot.conf", "knotc -c dns/knot.conf zone-read apps.example")
    try:
        yield
    finally:
        server.terminate()


def content() -> Answers:
    """What the app serves and does, which a fail-over, a restore and an import must bring back too."""
    lines = re.sub(r"example:\d+", "example", page(f"{WEB}/proc/self/environ")).split("\0")  # each node has another port
    variables = dict(line.split("=", 1) for line in lines if line.startswith(("MY_", "ADDRESSES")))
    cached = {host: "hit" in [request(f"{host}/version") for _ in range(2)][1].get("cache-status", "") for host in (WEB, FILES)}
    return {"variables": variables, "cached": cached, "rows": rows(), "config": page(f"{WEB}/etc/app/note"), "counts": counts(),
            "upload": page(f"{FILES}/data/upload"), "late": page(f"{FILES}/data/late"), "script": sh("fleet config sql show clean", check=False).stdout}


def counts() -> Answers:
    return {service["name"]: service["running"] for service in fleet("scale").get("services", [])}


def muted() -> Answers:
    return {problem["key"]: problem for problem in fleet("problems", "FLEET_APP=").get("problems", []) if problem["muted_until"]}


def state() -> Answers:
    return {command: fleet(command) for command in COMMANDS} | {method: call(method, body) for method, body in CALLS} | {
        "muted": muted(), "events": {event["type"]: event for event in reversed(fleet("events --limit 1000", "FLEET_APP="))}}


def routes() -> Answers:
    """A method refuses an unknown field before it acts, and an unknown method has another status."""
    return {method: call(method, {"unknown": 1})["status"] for method in (HERE / "routes.txt").read_text().split()}


def take_over() -> Answers:
    """A mirror that is over a minute old becomes kept data, and does not take over by itself."""
    for kept in fleet("kept list"):
        if kept["nodes"] == ["two"] and kept["name"] == "files:/data":
            sh(f"fleet kept restore {kept['id']} --yes", check=False)
    return {it["name"]: it["node"] for it in [*fleet("volumes"), *fleet("resources")]} | {"muted": "agent-lost:three" in muted()}


def make() -> None:
    with bucket(), name_server(), cluster(NODES):
        sh(f"sh '{HERE}/fill.sh'")
        recorded = {"content": content(), "state": state(), "names": names(), "routes": routes()}
    store(recorded, "bucket store *.export")


def reopen(recorded: Answers) -> None:
    sh("fleet check store --manifest prod.yml")
    with past(), name_server(), cluster(NODES):
        compare("served", recorded["content"], content)
        compare("reopened", recorded["state"], state)
        sh("echo 'INSERT INTO jobs SELECT generate_series(1, 20)' | fleet resources console main")
        compare("names", recorded["names"], names)
        compare("routes", recorded["routes"], routes)
        compare("queue and heartbeat", {"worker": 2, "heartbeat": True}, lambda: counts() | heartbeats)


def failover(recorded: Answers) -> None:
    with past(), cluster(["one", "two"]):
        compare("without the node three", {"muted": True, "files:/data": "two", "main": "two"}, take_over)
        compare("from the mirror and the standby", recorded["content"], content)


def restore(recorded: Answers) -> None:
    with bucket(), cluster(["one"]):
        sh(f"fleet cluster backup verify {BUCKET} && fleet cluster restore {BUCKET}")
        sh("fleet cluster backup bucket off && fleet cluster dns off && fleet cluster resume")
        compare("restored from the bucket", recorded["content"] | {"late": ""}, content)


def imports(recorded: Answers) -> None:
    with cluster(["one"]):
        sh("fleet node init")  # an import is refused until the worker has reported its architecture
        sh("for _ in $(seq 30); do fleet apps import --file app.export --no-promote && exit; sleep 1; done; exit 1")
        sh("fleet apps create other && fleet builds import -a other --file build.export")
        sh("fleet releases promote")
        compare("imported app", recorded["content"] | {"late": "", "rows": ["in the snapshot"]}, content)
        build = {key: recorded["state"]["builds"][0][key] for key in ("name", "status", "sha256", "images")}
        compare("imported build", build, lambda: fleet("builds -a other")[0])


PARTS: Parts = {reopen: "one two three store", failover: "one two", restore: "bucket", imports: "app.export build.export"}
main(make, lambda: check(PARTS), [HERE.parent / "v3/fleetd.toml", HERE / "fleetd.toml"], Monitor)
