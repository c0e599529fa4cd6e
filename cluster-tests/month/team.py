"""What a team does on its first day, and with its laptop afterwards."""

import json
import re
import shutil
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path

from machines import GATEWAY, WORK, Failure, attempt, call, laptop, root_of, run, say, ssh_address, until
from record import Alert, Record
from sites import SITES, Site
from visitors import Visitors

BUCKET = "s3://example-backups/fleet --endpoint https://s3.example.org --access-key-id YOUR-KEY-ID"
WEBHOOK_PORT = 8025


class Team:
    def __init__(self, record: Record) -> None:
        self.record = record
        self.servers = ["one", "two", "three"]
        self.visitors = {it: Visitors(it, record.visits) for it in SITES}
        self._versions = count()
        self._recovery_key = ""

    def create_cluster(self) -> None:
        for machine in (*self.servers, "laptop"):
            call("power_on", machine)
        home = root_of("laptop") / "root"
        shutil.copytree(Path(__file__).parent / "apps", home, dirs_exist_ok=True)
        shutil.copytree(WORK / "new", home / "new")
        shutil.copy(WORK / "dns-key", home)
        laptop("apt-get install -y ./dist/fleet_*.deb")
        laptop(f"fleet cluster create {self.ssh_addresses()} --domain apps.example.org --email ops@example.org")
        laptop(f"fleet cluster dns --dns rfc2136 --dns-server {GATEWAY} --dns-secret-file dns-key")

    def launch(self, site: Site) -> None:
        laptop(f"fleet apps create {site.app}" if site.environment == "prod" else f"fleet env create {site.environment} -a {site.app}")
        self.deploy(site)
        laptop(f"fleet domains add {site.host} {site.flags}")
        visitors = self.visitors[site]
        site.install(visitors.tab(patience=120))
        site.sign_in(visitors.tab(patience=120))
        visitors.write(time.monotonic())

    def set_up_backups_and_alerts(self) -> None:
        self.until_protected()
        self.record.backed_up = time.monotonic()
        output = laptop(f"FLEET_BUCKET_SECRET_KEY=YOUR-SECRET-KEY fleet cluster backup bucket {BUCKET}")
        self._recovery_key = re.findall(r"AGE-SECRET-KEY-\w+", output)[0]
        threading.Thread(target=Operator(self.record.alerts).serve_forever, daemon=True).start()
        laptop(f"fleet notifications add http://{GATEWAY}:{WEBHOOK_PORT}/")

    def ssh_addresses(self) -> str:
        return " ".join(map(ssh_address, self.servers))

    def deploy(self, site: Site, bug: str = "") -> str:
        return laptop(f"cd {site.app} && echo {next(self._versions)} {bug} >VERSION && fleet deploy {site.flags}")

    def until_protected(self) -> None:
        def is_protected() -> None:
            output = laptop("fleet cluster protect --dry-run")
            if "the cluster survives any one node" not in output:
                raise Failure(output)

        until("protection", 300, is_protected, pause=5)

    def words(self, site: Site) -> set[str]:
        """Reads with a new browser, whose resolver has cached nothing."""
        tab = Visitors(site, []).tab(patience=120)
        site.sign_in(tab)
        return site.words(tab)

    def restore_on_spare(self) -> None:
        call("power_on", "spare")
        home = root_of("spare") / "root"
        shutil.copytree(root_of("laptop") / "root/dist", home / "dist")
        (home / "recovery-key").write_text(self._recovery_key)
        (home / "bucket-secret").write_text("YOUR-SECRET-KEY")
        run("spare", "apt-get install -y ./dist/*.deb && systemctl start fleetd")
        run("spare", f"fleet cluster restore {BUCKET} --secret-key-file bucket-secret --recovery-key-file recovery-key")
        run("spare", "fleet cluster resume")
        with (WORK / "hosts").open("a") as hosts:
            hosts.write(f"203.0.113.5 {' '.join(it.host for it in SITES)}\n")


class Operator(ThreadingHTTPServer):
    """Gets the notifications, and runs the command that each names."""

    def __init__(self, alerts: list[Alert]) -> None:
        super().__init__((GATEWAY, WEBHOOK_PORT), Webhook)
        self.alerts = alerts


class Webhook(BaseHTTPRequestHandler):
    server: Operator

    def do_POST(self) -> None:
        at, notification = time.monotonic(), json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()
        data = notification["data"]
        say(f"  notification: {data['title']}")
        if data["resolved"]:
            for alert in self.server.alerts:
                if data["title"] == f"Resolved: {alert.title}":
                    alert.resolved = min(alert.resolved, at)
        if data["resolved"] or notification["type"] == "notification.test":
            return
        problem = data.get("problem") or {}
        alert = Alert(at, problem.get("kind", notification["type"]), problem.get("severity") == "critical", data["title"])
        self.server.alerts.append(alert)
        results = [attempt("laptop", it) for it in re.findall(r": (fleet .*)", data["text"])]
        if problem.get("kind") == "NEWER_DATA":  # "After a failover" in docs/guides/high-availability.md
            purges = re.findall(r"fleet kept purge \d+", "".join(it.stdout for it in results))
            results += [attempt("laptop", f"{it} --no-confirm") for it in purges]
        # 1 is the status of a check that has found something.
        alert.error = "".join(it.stdout for it in results if it.returncode > 1)

    def log_message(self, *_: object) -> None:
        pass
