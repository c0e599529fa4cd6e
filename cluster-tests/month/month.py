"""usage: SEED=NUMBER month.py RESULTS [EVENT...]

Takes a cluster through the events of a month, or through those whose names begin with an EVENT. Writes the page and
the logs to the directory RESULTS, and fails unless all rules hold. It runs in the network of servers.sh. If the packages
in WORK/dist are not those in WORK/new, the month begins with an upgrade.
"""

import contextlib
import fcntl
import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random

from events import DEAD_SERVER, UPGRADE, Event, order
from figures import figures
from machines import SEED, WORK, Failure, attempt, call, laptop, own_disk, own_memory, say, until
from page import Page
from record import Nature, Record, Span, Usage
from rules import judge, outages
from sites import SITES, Site
from team import Team

# Between two events, so that each failed visit has one cause.
PAUSE = 15
# UNSTABLE ends after 10 minutes without a failure.
PROBLEMS_END = 11 * 60


@contextlib.contextmanager
def taking_turns(events: list[Event]) -> Iterator[None]:
    """Some events take all the CPU of a small host, so other months on it pause between two events."""
    is_heavy = any(it.nature == Nature.SPIKE or it in (UPGRADE, DEAD_SERVER) for it in events)
    with Path(os.environ["FLEET_CACHE_DIR"], "month.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if is_heavy else fcntl.LOCK_SH)
        yield


def first_day(team: Team) -> None:
    say("creating the cluster")
    team.create_cluster()
    for site in SITES:
        say(f"deploying {site.name}")
        team.launch(site)
    team.set_up_backups_and_alerts()


def happen(team: Team, event: Event, random: Random, delay: float) -> Span:
    time.sleep(delay)
    say(event.name)
    span = Span(event.name, event.nature, event.causes, time.monotonic(), 0)
    try:
        event.happen(team, random)
        team.until_protected()
    except Failure as failure:
        span.error = str(failure)
        say(f"  {event.name}: {failure}")
    span.ended = time.monotonic()
    return span


def measure(team: Team, stop: threading.Event) -> None:
    while not stop.wait(15):
        with contextlib.suppress(OSError):  # a server is being replaced
            team.record.usage.append(Usage(time.monotonic(), max(map(own_memory, team.servers)), max(map(own_disk, team.servers))))


def live(team: Team, groups: list[list[Event]]) -> None:
    random, stop = Random(team.record.seed), threading.Event()
    with ThreadPoolExecutor(max_workers=len(SITES) + 3) as pool:
        background = [pool.submit(measure, team, stop)]
        try:
            for group in groups:
                time.sleep(PAUSE)
                delays = (0, random.uniform(0, 20))
                with taking_turns(group):
                    # Visitors come only now, so that none fails while another month's upgrade has the CPU.
                    if group is groups[0]:
                        background.extend(pool.submit(it.come, stop) for it in team.visitors.values())
                        time.sleep(PAUSE)
                    spans = [pool.submit(happen, team, it, Random(random.random()), delay) for it, delay in zip(group, delays)]
                    team.record.spans.extend(it.result() for it in spans)
                for outage in outages(team.record):
                    if outage.ended >= team.record.spans[-len(group)].began - PAUSE:
                        say(f"  {outage}")
            time.sleep(PAUSE)
        finally:
            stop.set()
        for task in background:
            task.result()


@contextlib.contextmanager
def noting_failure(failures: list[str]) -> Iterator[None]:
    try:
        yield
    except Failure as failure:
        failures.append(str(failure))


def read_all(team: Team, words: dict[str, set[str]]) -> None:
    def read(site: Site) -> None:
        words[site.name] = team.words(site)

    for site in SITES:
        with noting_failure(team.record.errors):
            until(f"the words of {site.name}", 120, partial(read, site))


def last_day(team: Team, results: Path) -> None:
    record = team.record
    say("waiting for the problems to end")
    with noting_failure(record.open_problems):
        until("the problems to end", PROBLEMS_END, lambda: laptop("fleet status --check"), pause=10)
        team.until_protected()
    read_all(team, record.stored)
    save_logs(team, results)
    say("restoring from the bucket")
    record.alerts = record.alerts.copy()  # without those of the restored cluster, which the laptop does not know
    record.servers_destroyed = time.monotonic()
    for server in team.servers:
        call("power_off", server)
    with noting_failure(record.errors):
        team.restore_on_spare()
        read_all(team, record.restored)


def save_logs(team: Team, results: Path) -> None:
    for server in team.servers:
        logs = attempt(server, "journalctl -u fleetd -o cat; tail -n +1 /var/lib/fleet/logs/{control,ingress,gateway}*/*", is_logged=False)
        (results / f"{server}.log").write_text(logs.stdout)
    (results / "events.log").write_text(attempt("laptop", "fleet events --limit 10000", is_logged=False).stdout)


def report(record: Record, results: Path) -> bool:
    verdict, epoch = judge(record), time.time() - time.monotonic()
    failed = (f"{time.strftime('%T', time.localtime(epoch + it.due))} {it.site} {it.error}\n" for it in record.visits if it.error)
    (results / "visits.log").write_text("".join(sorted(failed)))
    (results / "month.svg").write_text(Page(record).draw(verdict))
    say(f"the result is in {results}")
    for title, violations in verdict.items():
        print("FAIL " if violations else "ok   ", title, *(f"\n        {it}" for it in violations))
    print(figures(record))
    return not any(verdict.values())


def main() -> None:
    results, record = Path(sys.argv[1]), Record(SEED)
    groups = order(record.seed, sys.argv[2:])
    if set(os.listdir(WORK / "dist")) != set(os.listdir(WORK / "new")):
        groups.insert(0, [UPGRADE])
    if not groups:
        sys.exit(f"no event begins with {' or '.join(sys.argv[2:])}")
    team = Team(record)
    try:
        with taking_turns([]):
            first_day(team)
        live(team, groups)
        last_day(team, results)
    finally:
        for log in WORK.glob("*.log"):
            shutil.copy(log, results)
    sys.exit(0 if report(record, results) else 1)


if __name__ == "__main__":
    main()
