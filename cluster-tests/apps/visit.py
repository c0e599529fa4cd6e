"""usage: visit.py APP write|read ADDRESS HOST

Uses a public app through an ingress, with a new browser. `write` signs in and stores a text, and `read` fails
unless a visitor finds it. An app that asks for its database's password gets DB_PASSWORD.
"""

import base64
import html
import json
import os
import re
import sys
import time
from collections.abc import Callable
from http.client import HTTPConnection, HTTPResponse
from http.cookiejar import CookieJar, DefaultCookiePolicy
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, HTTPHandler, ProxyHandler, Request, build_opener

APP, ACTION, ADDRESS, HOST = sys.argv[1:]
PASSWORD, TEXT = "correct-horse-9", "still-here"
BASIC = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()
Fields = dict[str, str]


class ToIngress(HTTPHandler):
    def http_open(self, req: Request) -> HTTPResponse:
        def connect(*_host: Any, **_options: Any) -> HTTPConnection:
            return HTTPConnection(ADDRESS, timeout=90)

        return self.do_open(connect, req)


# Browsers send secure cookies to *.localhost too.
COOKIES = CookieJar(DefaultCookiePolicy(secure_protocols=("http",)))
BROWSER = build_opener(ProxyHandler({}), ToIngress(), HTTPCookieProcessor(COOKIES))


def ask(path: str, body: str | None = None, method: str | None = None, **headers: str) -> str:
    headers = {name.replace("_", "-"): it for name, it in headers.items()} | {"Origin": f"http://{HOST}"}
    request = Request(f"http://{HOST}{path}", body.encode() if body else None, headers, method=method)
    try:
        with BROWSER.open(request) as response:
            return str(response.read().decode(errors="replace"))
    except HTTPError as error:
        sys.exit(f"{path}: {error}: {error.read()[:2000]!r}")


def inputs(path: str) -> Fields:
    """Returns the values that the forms of a page already have."""
    tags = (dict(re.findall(r'(\w+)="([^"]*)"', it)) for it in re.findall("<input[^>]*>", ask(path)))
    return {it["name"]: html.unescape(it.get("value", "")) for it in tags if "name" in it and it.get("type") != "checkbox"}


def submit(path: str, fields: Fields, to: str | None = None) -> str:
    return ask(to or path, urlencode(inputs(path) | fields))


def upload(path: str, field: str, fields: Fields) -> None:
    """Sends a file of the size of a photo."""
    parts = [f'name="{name}"\r\n\r\n{it}' for name, it in (inputs(path) | fields).items() if name != field]
    parts.append(f'name="{field}"; filename="note.txt"\r\n\r\n' + f"{TEXT}\n" * 300_000)
    body = "".join(f"--part\r\nContent-Disposition: form-data; {it}\r\n" for it in parts) + "--part--\r\n"
    ask(path, body, Content_Type="multipart/form-data; boundary=part")


def wordpress() -> None:
    account = {"user_name": "ann", "admin_password": PASSWORD, "admin_password2": PASSWORD, "admin_email": "ann@example.com"}
    ask("/wp-admin/install.php?step=2", urlencode(account | {"weblog_title": "Blog"}))
    submit("/wp-login.php", {"log": "ann", "pwd": PASSWORD, "redirect_to": "/"})
    upload("/wp-admin/media-new.php", "async-upload", {})


def dokuwiki() -> None:
    ask("/doku.php", urlencode({"do": "login", "u": "ann", "p": PASSWORD}))
    token = inputs("/doku.php?id=note&do=edit")["sectok"]
    ask("/doku.php", urlencode({"id": "note", "do": "save", "sectok": token, "wikitext": TEXT}))


def mediawiki() -> None:
    def api(**fields: str) -> Any:
        return json.loads(ask("/api.php?format=json", urlencode(fields)))

    def token(kind: str) -> Any:
        return api(action="query", meta="tokens", type=kind)["query"]["tokens"][f"{kind}token"]

    api(action="login", lgname="Ann", lgpassword=PASSWORD, lgtoken=token("login"))
    api(action="edit", title="Note", text=TEXT, token=token("csrf"), assertuser="Ann")


def phpmyadmin(sql: str) -> str:
    submit("/index.php", {"pma_username": "root", "pma_password": os.environ["DB_PASSWORD"]})
    token = inputs("/index.php?route=/database/sql&db=app")["token"]
    return ask("/index.php?route=/import", urlencode({"token": token, "db": "app", "sql_query": sql}))


def redmine() -> None:
    submit("/login", {"username": "ann", "password": PASSWORD})
    submit("/projects/new", {"project[name]": TEXT, "project[identifier]": "note", "project[is_public]": "1"}, "/projects")


def wagtail() -> None:
    submit("/admin/login/", {"username": "ann", "password": PASSWORD})
    upload("/admin/documents/add/", "file", {"title": "Note"})


def radicale() -> None:
    event = f"BEGIN:VCALENDAR VERSION:2.0 BEGIN:VEVENT UID:1 DTSTART:20270101T100000Z SUMMARY:{TEXT} END:VEVENT END:VCALENDAR "
    ask("/ann/notes/", None, "MKCALENDAR", Authorization=BASIC)
    ask("/ann/notes/1.ics", event.replace(" ", "\r\n"), "PUT", Authorization=BASIC, Content_Type="text/calendar")


def node_red() -> None:
    login = {"client_id": "node-red-admin", "grant_type": "password", "scope": "*", "username": "ann", "password": PASSWORD}
    token = json.loads(ask("/auth/token", urlencode(login)))["access_token"]
    flow = [
        {"id": "t", "type": "tab"},
        {"id": "a", "z": "t", "x": 0, "y": 0, "type": "http in", "method": "get", "url": "/note", "wires": [["b"]]},
        {"id": "b", "z": "t", "x": 0, "y": 0, "type": "template", "template": TEXT, "wires": [["c"]]},
        {"id": "c", "z": "t", "x": 0, "y": 0, "type": "http response"},
    ]
    ask("/flows", json.dumps(flow), Authorization=f"Bearer {token}", Content_Type="application/json")


def gitea() -> None:
    """The installer stores an account, whose page is public."""
    account = {"admin_name": TEXT, "admin_email": "ann@example.com", "admin_passwd": PASSWORD, "admin_confirm_passwd": PASSWORD}
    submit("/", account | {"db_type": "sqlite3", "offline_mode": "on", "http_port": "8000"})


def sveltekit() -> str:
    """The game has no accounts, and keeps its guesses in a cookie."""
    ask("/sverdle?/enter", urlencode([("guess", it) for it in "still"]))
    return "".join(re.findall(r'name="guess"[^>]*value="(\w)"', ask("/sverdle"))) + "-here"


APPS: dict[str, tuple[Callable[[], object], Callable[[], str]]] = {
    "dokuwiki": (dokuwiki, lambda: ask("/doku.php?id=note")),
    "gitea": (gitea, lambda: ask("/explore/users")),
    "mediawiki": (mediawiki, lambda: ask("/index.php?title=Note")),
    "node-red": (node_red, lambda: ask("/note")),
    "phpmyadmin": (lambda: phpmyadmin(f"CREATE TABLE notes SELECT '{TEXT}' AS note"), lambda: phpmyadmin("SELECT * FROM notes")),
    "radicale": (radicale, lambda: ask("/ann/notes/1.ics", Authorization=BASIC)),
    "redmine": (redmine, lambda: ask("/projects/note")),
    "sveltekit": (sveltekit, sveltekit),
    "wagtail": (wagtail, lambda: ask("/documents/1/note.txt")),
    "wordpress": (wordpress, lambda: ask(time.strftime("/wp-content/uploads/%Y/%m/note.txt", time.gmtime()))),
}

write, read = APPS[APP]
if ACTION == "write":
    write()
elif TEXT not in (page := read()):
    sys.exit(f"the text is missing: {page[:2000]}")
