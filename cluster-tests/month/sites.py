"""How people use WordPress, Wagtail and Radicale. apps/ has their Dockerfiles and manifests."""

import base64
import re
from abc import ABC, abstractmethod
from dataclasses import dataclass
from itertools import count
from urllib.parse import urlencode

from browser import Tab
from machines import Failure, laptop

PASSWORD = "correct-horse-9"
WORD = re.compile(r"word\d+")


@dataclass(frozen=True)
class Site(ABC):
    name: str
    app: str
    environment: str = "prod"

    @property
    def host(self) -> str:
        return f"{self.name}.example.org"

    @property
    def flags(self) -> str:
        return f"-a {self.app} -e {self.environment}"

    @abstractmethod
    def install(self, tab: Tab) -> None: ...

    @abstractmethod
    def sign_in(self, tab: Tab) -> None: ...

    @abstractmethod
    def write(self, tab: Tab, word: str) -> None: ...

    @abstractmethod
    def read(self, tab: Tab) -> None: ...

    @abstractmethod
    def words(self, tab: Tab) -> set[str]: ...


def submit(tab: Tab, path: str, fields: dict[str, str]) -> None:
    """A form redirects when it has succeeded, but also when the session is gone."""
    location = tab.ask("POST", path, 302, urlencode(fields)).location
    if "login" in location:
        raise Failure(f"POST {path}: redirected to {location}")


class WordPress(Site):
    """A word is a comment."""

    def install(self, tab: Tab) -> None:
        account = {"user_name": "ann", "admin_password": PASSWORD, "admin_password2": PASSWORD, "admin_email": "ann@example.org"}
        tab.ask("POST", "/wp-admin/install.php?step=2", 200, urlencode(account | {"weblog_title": "Blog"}))

    def sign_in(self, tab: Tab) -> None:
        submit(tab, "/wp-login.php", {"log": "ann", "pwd": PASSWORD})

    def write(self, tab: Tab, word: str) -> None:
        submit(tab, "/wp-comments-post.php", {"comment_post_ID": "1", "comment": word})

    def read(self, tab: Tab) -> None:
        tab.ask("GET", "/", 200)

    def words(self, tab: Tab) -> set[str]:
        words: set[str] = set()
        for page in count(1):
            found = WORD.findall(tab.ask("GET", f"/?rest_route=/wp/v2/comments&orderby=id&per_page=100&page={page}", 200).text)
            if not found:
                break
            words.update(found)
        return words


class Wagtail(Site):
    """A word is a redirect."""

    def install(self, tab: Tab) -> None:
        create = "python3 manage.py createsuperuser --noinput --username ann --email ann@example.org"
        laptop(f"fleet run web {self.flags} -- env DJANGO_SUPERUSER_PASSWORD={PASSWORD} {create}")

    def sign_in(self, tab: Tab) -> None:
        tab.ask("GET", "/admin/login/", 200)
        self._submit(tab, "/admin/login/", {"username": "ann", "password": PASSWORD})

    def write(self, tab: Tab, word: str) -> None:
        self._submit(tab, "/admin/redirects/add/", {"old_path": word, "redirect_link": f"https://{self.host}/"})

    def read(self, tab: Tab) -> None:
        tab.ask("GET", "/admin/redirects/", 200)

    def words(self, tab: Tab) -> set[str]:
        return set(WORD.findall(tab.ask("GET", "/admin/redirects/?export=csv", 200).text))

    def _submit(self, tab: Tab, path: str, fields: dict[str, str]) -> None:
        submit(tab, path, fields | {"csrfmiddlewaretoken": tab.cookies["csrftoken"]})


class Radicale(Site):
    """A word is a calendar, because storing an event reads all others of its calendar."""

    LOGIN = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()

    def install(self, tab: Tab) -> None:
        self.write(tab, "first")

    def sign_in(self, tab: Tab) -> None:
        tab.ask("PROPFIND", "/ann/", 207, Authorization=self.LOGIN, Depth="0")

    def write(self, tab: Tab, word: str) -> None:
        tab.ask("MKCALENDAR", f"/ann/{word}/", 201, Authorization=self.LOGIN)

    def read(self, tab: Tab) -> None:
        tab.ask("GET", "/ann/first/", 200, Authorization=self.LOGIN)

    def words(self, tab: Tab) -> set[str]:
        return set(WORD.findall(tab.ask("PROPFIND", "/ann/", 207, Authorization=self.LOGIN, Depth="1").text))


BLOG, CALENDAR = WordPress("blog", "blog"), Radicale("calendar", "calendar")
CMS, STAGING = Wagtail("cms", "cms"), Wagtail("staging", "cms", "staging")
SITES = (BLOG, CALENDAR, CMS, STAGING)
