"""Visits a site at a constant rate, whatever becomes of earlier visits, and records each."""

import statistics
import threading
import time
from collections.abc import Callable
from itertools import count

from browser import PATIENCE, Host, Tab
from machines import Failure
from record import Visit
from sites import Site

SESSION = 60  # visits
# A spike asks for the work of this many cores, of which the servers have three.
SPIKE_CORES, MAX_SPIKE_RATE = 6, 100


class Visitors:
    def __init__(self, site: Site, ledger: list[Visit]) -> None:
        self.site = site
        self.are_asleep = False
        self._ledger = ledger
        self._host = Host(site.host)
        self._cookies: dict[str, str] = {}
        self._numbers = count()
        self._read_times: list[float] = []

    def tab(self, patience: float = PATIENCE) -> Tab:
        return Tab(self._host, self._cookies, time.monotonic() + patience)

    def come(self, stop: threading.Event) -> None:
        """One comes each second. They write and read in turn, and a new one signs in each minute."""
        interval = 5 if self.site.environment == "staging" else 1
        at_intervals(interval, lambda: not stop.is_set(), self._visit)

    def rush(self, seconds: float) -> None:
        rate = min(MAX_SPIKE_RATE, SPIKE_CORES / statistics.median(self._read_times))
        end = time.monotonic() + seconds
        at_intervals(1 / rate, lambda: time.monotonic() < end, lambda due: self._record(due, self.site.read))

    def write(self, due: float) -> None:
        word = f"word{next(self._numbers)}"
        self._record(due, lambda tab: self.site.write(tab, word), word)

    def _visit(self, due: float) -> None:
        if self.are_asleep:
            return
        if int(due) % SESSION == 0:
            self._record(due, self._sign_in)
        elif int(due) % 2 == 0:
            self.write(due)
        else:
            self._record(due, self.site.read)
            self._read_times.append(time.monotonic() - due)

    def _sign_in(self, tab: Tab) -> None:
        new = Tab(tab.host, {}, tab.deadline)
        self.site.sign_in(new)
        self._cookies = new.cookies

    def _record(self, due: float, action: Callable[[Tab], None], word: str = "") -> None:
        error = ""
        try:
            action(Tab(self._host, self._cookies, due + PATIENCE))
        except Failure as failure:
            error = str(failure)
        self._ledger.append(Visit(self.site.name, due, time.monotonic(), error, word))


def at_intervals(interval: float, goes_on: Callable[[], bool], visit: Callable[[float], None]) -> None:
    due = time.monotonic()
    threads = []
    while goes_on():
        threads.append(threading.Thread(target=visit, args=[due]))
        threads[-1].start()
        due += interval
        time.sleep(max(0, due - time.monotonic()))
    for thread in threads:
        thread.join()
