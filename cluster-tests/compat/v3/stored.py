#!/usr/bin/env python3
"""Stored format 3 (commit 8d1adc70), and the names of its settings, manifest keys and metrics. fill.sh shows what is stored.

  stored.py check BIN    opens the stored data directory, and restores the bucket and a file; exits 0 if all answers are as recorded
  stored.py make BIN     records them; it is the pattern for later formats

Tokens, kept data and the history of metrics expire, so the data directory is opened by copies of the programs whose clock
is set back to the recording. The restores use the programs as they are, at today's date.

Needs what v2/check.sh needs, and gcc, patchelf and rclone. Everything runs in a network namespace of its own.
"""
import base64, fnmatch, hmac, http.client, http.server, json, os, re, shutil, socket, ssl, subprocess as sp, sys, tempfile, threading, time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

if len(sys.argv) < 3 or sys.argv[1] not in ("make", "check"):
    sys.exit(__doc__)
HERE, VERB, BIN = Path(__file__).resolve().parent, sys.argv[1], Path(sys.argv[2]).resolve()
if sys.argv[3:] != ["inside"]:
    os.execvp("unshare", ["unshare", "--net", sys.executable, __file__, VERB, str(BIN), "inside"])
TMP = Path(tempfile.mkdtemp())
TMP.chmod(0o755)
ENV = {"PATH": f"{TMP}/past:{BIN}:{os.environ['PATH']}:{Path.home()}/.cache/fleet/tools/rclone/bin", "HOME": str(TMP),
       "LANG": "C.UTF-8", "FLEET_APP": "store", "FLEET_USER": "tester@example.org",
       "FLEET_BUCKET_ACCESS_KEY_ID": "tester", "FLEET_BUCKET_SECRET_KEY": "test-secret"}
Answers = dict[str, Any]

# Fields that are worded for people, or follow the clock, the version or a restart. They must exist, with any value.
VOLATILE = """text message hint actions candidates problem fields/reason canary/waiting canary/results updated last_used used_bytes process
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
BUCKET = "s3://backups/fleet --endpoint http://127.0.0.1:7431 --recovery-key-file client/recovery-key"
CLOCK = """
#include <dlfcn.h>
#include <time.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (clock == CLOCK_REALTIME) now->tv_sec -= AGE;
    return result;
}
"""


def sh(command: str, check: bool = True) -> sp.CompletedProcess[str]:
    done = sp.run(command, shell=True, cwd=TMP, env=ENV, capture_output=True, text=True, stdin=sp.DEVNULL, timeout=600)
    if check and done.returncode:
        sys.exit(f"{command}: {done.stdout[-1000:]}{done.stderr[-1000:]}")
    return done


def spawn(command: str, ready: str) -> sp.Popen[bytes]:
    process = sp.Popen(f"exec {command} >> log 2>&1", shell=True, cwd=TMP, env=ENV, stdin=sp.DEVNULL, start_new_session=True)
    if sh(f"for _ in $(seq 150); do {ready} && exit; sleep 0.2; done; exit 1", check=False).returncode:
        process.terminate()
        sys.exit(f"{command} does not answer:\n{sh('tail -n 5 log').stdout}")
    return process


@contextmanager
def node(data: str) -> Iterator[None]:
    ENV["FLEET_SOCKET"], flags = f"{TMP}/{data}/run/agent.sock", f"--config fleetd.toml --data-dir {TMP}/{data}"
    sh(f"[ ! -e {data}/identity.toml ] || fleetd moved {flags}")
    try:
        spawn(f"fleetd {flags}", "fleet node status")
        yield
    finally:
        sh(f"fleetd stop {flags}", check=False)


@contextmanager
def bucket() -> Iterator[None]:
    sh("mkdir -p bucket/backups")
    server = spawn("rclone serve s3 bucket --config= --addr 127.0.0.1:7431 --auth-key tester,test-secret", "curl -s 127.0.0.1:7431")
    try:
        yield
    finally:
        server.terminate()


@contextmanager
def past() -> Iterator[None]:
    """fleetd does not pass LD_PRELOAD on to its processes, so the clock is linked into the copies."""
    (TMP / "clock.c").write_text(CLOCK)
    sh(f"mkdir past && gcc -shared -fPIC -D_GNU_SOURCE -DAGE={int(time.time()) - int(stored('stopped')) - 5} -o past/clock.so clock.c -ldl")
    for program in ("fleet", "fleetd"):
        sh(f"patchelf --add-needed {TMP}/past/clock.so --output past/{program} '{BIN}/{program}'")
    yield
    shutil.rmtree(TMP / "past")


class Hook(http.server.BaseHTTPRequestHandler):
    """The notification channel. It refuses what is not signed with the stored secret."""

    def do_POST(self) -> None:
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + self.rfile.read(int(self.headers["content-length"]))
        secret = base64.b64decode(stored("hook-secret").removeprefix("whsec_"))
        signature = base64.b64encode(hmac.digest(secret, signed, "sha256")).decode()
        self.send_response_only(204 if signature in self.headers["webhook-signature"] else 403)
        self.end_headers()


def stored(name: str) -> str:
    return (TMP / "client" / name).read_text().strip()


def fleet(command: str, variables: str = "") -> Any:
    done = sh(f"{variables} fleet {command} -o json", check=False)
    return json.loads(done.stderr if done.returncode else done.stdout)


def request(url: str, body: str | None = None, token: str = "") -> Answers:
    host, _, path = url.partition("/")
    connection = http.client.HTTPConnection(host, timeout=30)
    tls = ssl._create_unverified_context()
    connection.sock = tls.wrap_socket(socket.create_connection(("127.0.0.1", 7422), 30), server_hostname=host)
    connection.request("POST" if body else "GET", f"/{path}", body, {"Authorization": f"Bearer {token}"})
    response = connection.getresponse()
    text = response.read().decode()
    headers = {name: response.headers[name] for name in ("location", "x-stored", "strict-transport-security") if name in response.headers}
    return {"status": response.status, "body": json.loads(text) if body else text if response.status == 200 else ""} | headers


def rows() -> list[str]:
    query = "COPY (SELECT name FROM people ORDER BY id) TO STDOUT"
    return sh(f"echo '{query}' | fleet resources console main", check=False).stdout.splitlines()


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


def names() -> Answers:
    text = sh("curl -sS 127.0.0.1:7480/metrics 127.0.0.1:7481/metrics").stdout
    labels = {name: dict.fromkeys(re.findall(r'(\w+)="', labels), "") for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.M)}
    return {"metrics": dict(re.findall(r"^# TYPE (\w+) (\w+)", text, re.M)), "labels of metrics": labels,
            "variables of fleetd": dict.fromkeys(re.findall(r"FLEETD_\w+", sh("fleetd --help").stdout), "")}


def differences(expected: Any, actual: Any, path: str) -> Iterator[str]:
    if any(fnmatch.fnmatchcase(path, f"*[/ ]{pattern}") for pattern in VOLATILE):
        return
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in expected:
            yield from differences(expected[key], actual[key], f"{path}/{key}") if key in actual else [f"{path}/{key}: is gone"]
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for index, entry in enumerate(expected):
            yield from differences(entry, actual[index], f"{path}/{index}")
    elif expected != actual:
        yield f"{path}: was {json.dumps(expected)[:200]}, is {json.dumps(actual)[:200]}"


def compare(what: str, expected: Answers, take: Callable[[], Answers]) -> None:
    end = time.monotonic() + 60
    while True:
        try:
            found = list(differences(expected, take(), what))
        except (OSError, ValueError, TypeError, http.client.HTTPException) as error:  # as while the node starts
            found = [repr(error)]
        if not found:
            return print(f"{what}: {len(expected)} answers are as before", flush=True)
        if time.monotonic() > end:
            sys.exit("\n".join([*found[:50], f"{what}: {len(found)} differences"]))
        time.sleep(1)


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
        sh(f"fleet kept restore {recorded['state']['kept list -a notes'][0]['id']} --no-confirm -a notes")
        pages = {"web.idle.notes.apps.example/version": "one", "shop.example/notes/data/upload": "only in the kept volume"}
        compare("woken and brought back", pages, lambda: {url: request(url)["body"] for url in pages})
    with bucket(), node("from-bucket"):
        sh(f"fleet cluster backup verify {BUCKET} && fleet cluster restore {BUCKET}")
        sh("fleet snapshot restore --at latest --no-confirm")
        sh("fleet cluster backup bucket off && fleet cluster resume")  # off, so that no new base backup begins
        compare("restored from the bucket", recorded["content"], content)
    sh("mkdir from-file && mkdir -m 700 from-file/trust && cp -p data/trust/cluster-key from-file/trust")
    with node("from-file"):
        sh("fleet cluster restore backup --recovery-key-file client/recovery-key")
        lists = {command: recorded["state"][command] for command in ("access list", "trust list", "sso list", "notifications list")}
        compare("restored from the file", lists, lambda: {command: fleet(command) for command in lists})


try:
    sh(f"ip link set lo up && cp '{HERE}/fleetd.toml' .")
    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 7430), Hook).serve_forever, daemon=True).start()
    {"make": make, "check": check}[VERB]()
finally:
    if not os.environ.get("KEEP"):
        shutil.rmtree(TMP, ignore_errors=True)
