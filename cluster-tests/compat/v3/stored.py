#!/usr/bin/env python3
"""Stored format 3 (commit 8d1adc70), and the names of its settings, manifest keys and metrics. fill.sh shows what is stored.

  stored.py check BIN    opens the stored data directory, and restores the bucket and a file; exits 0 if all answers are as recorded
  stored.py make BIN     records them

Tokens, kept data and the history of metrics expire, so the data directory is opened by copies of the programs whose clock
is set back to the recording. The restores use the programs as they are, at today's date.

Needs what v2/check.sh needs, and gcc, patchelf and rclone. Everything runs in a network namespace of its own.
"""
import json, sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from fixture import BUCKET, HERE, TMP, VOLATILE, Answers, bucket, compare, fleet, main, names, node, past, request, rows, sh, stored

# Fields that are worded for people, or follow the clock, the version or a restart. They must exist, with any value.
VOLATILE += """text message hint actions candidates problem fields/reason canary/waiting canary/results updated last_used used_bytes process
    resources/*/address archive/failure periods/*/until kept*/note kept*/until bucket/notes bucket/next ada/token/expires""".split()
COMMANDS = ["apps", "user list", "robot list", "access list", "token list --user ci", "trust list", "sso list", "notifications list",
            "dashboard allow", "env --reveal", "env get HIDDEN", "releases", "canary", "resources", "resources url main", "domains",
            "domains -a notes", "services -a notes", "volumes -a notes", "scale -a notes -e idle", "env describe idle -a notes",
            "kept list -a notes", "cluster backup bucket", "metrics web --since $(cat client/since) --until $(cat client/until)"]
PAGES = ["shop.example/version", "shop.example/notes/data/upload", "shop.example/notes/etc/note", "shop.example/old/a?b",
         "www.shop.example/a?b"]
CALLS = [("token", "Users/WhoAmI", {}), ("revoked-token", "Users/WhoAmI", {}), ("token", "Apps/List", {}),
         ("token", "Domains/List", {"app": "store", "environment": "prod"}), ("token", "Domains/List", {"app": "notes"}),
         ("token", "Variables/List", {"app": "store", "environment": "prod", "reveal": True})]


def content() -> Answers:
    """What the apps serve, which a restore must bring back too."""
    variables = request("shop.example/proc/self/environ")["body"].split("\0")
    return {url: request(url) for url in PAGES} | {"rows": rows(), "variables": sorted(v for v in variables if v.startswith(("PLAIN", "HIDDEN")))}


def state() -> Answers:
    calls = {f"{token} {method} {json.dumps(body)}": request(f"dashboard.apps.example/api/v1/{method}", json.dumps(body), stored(token))
             for token, method, body in CALLS}
    return {command: fleet(command) for command in COMMANDS} | calls | {
        "whoami ada": fleet("whoami", f"FLEET_SOCKET= XDG_CONFIG_HOME={TMP}/client"),
        "audit": {str(record["sequence"]): record for record in fleet("audit --limit 1000 --until $(cat client/until)", "FLEET_APP=")},
        "events": {event["type"]: event for event in reversed(fleet("events --limit 1000", "FLEET_APP="))}}


def make() -> None:
    with bucket(), node("data"):
        sh(f"sh '{HERE}/fill.sh'")
        recorded = {"state": state(), "content": content(), "names": names()}
    (HERE / "expected.json").write_text(json.dumps(recorded, indent=1, ensure_ascii=False, sort_keys=True) + "\n")
    sh("date +%s > client/stopped && tar --numeric-owner --xattrs --exclude=data/run --exclude=data/builder -Sc data bucket backup client"
       f" | zstd -15 --long -qf -o '{HERE}/stored.tar.zst'")


def check() -> None:
    recorded = json.loads((HERE / "expected.json").read_text())
    sh(f"zstd -qdc '{HERE}/stored.tar.zst' | tar --numeric-owner --xattrs -x")
    sh(f"mkdir keys && cp '{HERE}/every-key.yml' keys/fleet.yml && fleet check keys")
    with past(), node("data"):
        compare("reopened", recorded["state"], state)
        compare("served", recorded["content"], content)
        compare("names", recorded["names"], names)
        sh("fleet notifications test http://127.0.0.1:7430/hook")
        sh(f"fleet kept restore {recorded['state']['kept list -a notes'][0]['id']} --yes -a notes")
        pages = {"web.idle.notes.apps.example/version": "one", "shop.example/notes/data/upload": "only in the kept volume"}
        compare("woken and brought back", pages, lambda: {url: request(url)["body"] for url in pages})
    with bucket(), node("from-bucket"):
        sh(f"fleet cluster backup verify {BUCKET} && fleet cluster restore {BUCKET}")
        sh("fleet snapshot restore --at latest --yes")
        sh("fleet cluster backup bucket off && fleet cluster resume")  # off, so that no new base backup begins
        compare("restored from the bucket", recorded["content"], content)
    sh("mkdir from-file && mkdir -m 700 from-file/trust && cp -p data/trust/cluster-key from-file/trust")
    with node("from-file"):
        sh("fleet cluster restore backup --recovery-key-file client/recovery-key")
        lists = {command: recorded["state"][command] for command in ("access list", "trust list", "sso list", "notifications list")}
        compare("restored from the file", lists, lambda: {command: fleet(command) for command in lists})


main(make, check, [HERE / "fleetd.toml"])
