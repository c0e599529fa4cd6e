#!/usr/bin/env python3
"""Stored format 5 (commit c3c09269): what it adds to format 4. fill.sh and the manifests show what is stored.

  stored.py check BIN    opens three stored nodes, then only two; restores the bucket; imports the export
  stored.py make BIN     records them; it is the pattern for later formats

As in ../v3, the nodes are opened with the clock of the recording, and the restore and the import run at today's date.
ONLY=reopen, failover, restore or imports checks one part. Needs what ../v3 needs, Redis and loop devices.
"""
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from fixture import BUCKET, ENV, HERE, VOLATILE, Answers, bucket, compare, fleet, main, names, past, rows, sh
from nodes import NODES, Parts, call, check, cluster, page, store

ENV["FLEETD_RESOURCE_PACKAGES"] = "postgres,redis"
# Fields that are worded for people, or follow the clock, a restart or a new placement. They must exist, with any value.
VOLATILE += """text message summary warnings reason updated used_bytes disk_bytes lag_bytes age_ms paused_ms process
    standby_process resources/*/address archive/failure periods/*/until""".split()
# The nodes stopped during a handover of Redis, which continues when they start.
VOLATILE += "copies/*/node resources/1/node mirror_node volumes/4/node volumes/4/id last_move".split()
# The restart can count against the release in its guard period. Then fleet returns to the old one before the check asks it to.
VOLATILE += "guarded/releases/*/status guarded/releases/*/deactivated guarded/versions".split()
COMMANDS = ["apps", "builds", "releases", "env describe prod", "services", "resources", "resources url database", "resources url redis",
            "volumes", "cluster protect --dry-run", "snapshot list"]
FILES = ["files/data/upload", "files/data/seed", "files/app.db", "files/data/late", "sized/data/upload", "sized/data/seed", "sized/data/late"]
ENVIRONMENTS = ["prod", "guarded"]  # of the app `rolling`
# What only the disks of the nodes have.
WITHOUT_LATE_WRITES = {"files/data/late": "", "sized/data/late": "", "redis": ["in-the-snapshot", ""]}


def file(name: str, environment: str = "prod.store") -> str:
    service, _, path = name.partition("/")
    return page(f"{service}.{environment}.apps.example/{path}")


def content() -> Answers:
    """What the app serves, which a failover, a restore and an import must bring back too."""
    values = sh("printf 'GET early\\nGET late\\n' | fleet resources console redis", check=False).stdout.splitlines()
    variables = [line.partition("=")[0] for line in file("web/proc/self/environ").split("\0")]
    return {name: file(name) for name in FILES} | {"rows": rows("database"), "redis": values, "is linked": "DATABASE_URL" in variables}


def state() -> Answers:
    return {command: fleet(command) for command in COMMANDS} | {
        "kept": {str(kept["id"]): kept for kept in fleet("kept list -a store")},
        "builds of the API": call("Builds/List", {"app": "store"}),
        "events": {event["type"]: event for event in reversed(fleet("events --limit 1000", "FLEET_APP="))}}


def in_order(answers: Answers) -> Answers:
    """Replicas are listed by the ids of their volumes, which a handover changes."""
    answers["cluster protect --dry-run"].get("copies", []).sort(key=lambda copy: (copy["environment"], copy["data"]))
    return answers


def rollouts() -> Answers:
    return {name: {"releases": fleet(f"releases -a rolling -e {name}"), "versions": versions(name)} for name in ENVIRONMENTS}


def versions(environment: str) -> list[str]:
    return [file(f"{service}/version", f"{environment}.rolling") for service in ("web", "gated")]


def written() -> Answers:
    kept = next(kept for kept in fleet("kept list -a store") if kept["name"].startswith("web"))
    return {"upload": sh(f"rm -f upload && fleet cp --kept {kept['id']} /upload upload && cat upload", check=False).stdout}


def locations() -> Answers:
    return {data["name"]: data["node"] for data in fleet("volumes") if data["kind"] != "standby"}


def make() -> None:
    with bucket(), cluster(NODES) as reboot:
        sh(f"sh '{HERE}/fill.sh' data")
        reboot("three")
        sh(f"sh '{HERE}/fill.sh' rollouts")
        recorded = {"content": content(), "state": state(), "rollouts": rollouts(), "written": written(), "names": names()}
    store(recorded, "bucket store app.export")


def reopen(recorded: Answers) -> None:
    with past(), cluster(NODES):
        compare("rollouts", recorded["rollouts"], rollouts)
        compare("served", recorded["content"], content)
        compare("reopened", in_order(recorded["state"]), lambda: in_order(state()))
        compare("written files", recorded["written"], written)
        compare("names", recorded["names"], names)

        sh("fleet exec web -a rolling -e prod -- /server /gate/open yes && fleet apps wait -a rolling -e prod")
        sh("fleet apps cancel -a rolling -e guarded", check=False)
        expected = {"prod": ["two", "two"], "guarded": ["one", "one"]}
        compare("completed and cancelled", expected, lambda: {name: versions(name) for name in ENVIRONMENTS})

        sh("fleet deploy store")
        compare("deployed with the added database", recorded["content"], content)


def failover(recorded: Answers) -> None:
    """The reboot has left all primaries and sources on the node two. It was shut down, so its replicas wait until it is removed."""
    with past(), cluster(["one", "three"]):
        sh("for _ in $(seq 90); do fleet node list | grep 'two.*LOST' && exit; sleep 1; done; exit 1")
        sh("FLEET_APP= fleet node remove two --force --yes && fleet resources switchover database --force --yes --no-wait")
        moved = {data["name"]: "three" for data in recorded["state"]["volumes"]}
        compare("without the node two", moved, locations)
        compare("from the mirrors and the standby", recorded["content"], content)


def restore(recorded: Answers) -> None:
    with bucket(), cluster(["one"]):
        sh(f"fleet cluster backup verify {BUCKET} && fleet cluster restore {BUCKET}")
        sh("fleet cluster backup bucket off && fleet cluster resume")
        compare("restored from the bucket", recorded["content"] | WITHOUT_LATE_WRITES, content)


def imports(recorded: Answers) -> None:
    with cluster(["one"]):
        sh("fleet node init")  # an import is refused until the worker has reported its architecture
        sh("for _ in $(seq 30); do fleet apps import --file app.export --no-promote && exit; sleep 1; done; exit 1")
        sh("fleet promote")
        compare("imported", recorded["content"] | WITHOUT_LATE_WRITES | {"rows": ["in the snapshot"]}, content)


PARTS: Parts = {reopen: "one two three store", failover: "one three", restore: "bucket", imports: "app.export"}
main(make, lambda: check(PARTS), [HERE.parent / "v3/fleetd.toml", HERE.parent / "v4/fleetd.toml"])
