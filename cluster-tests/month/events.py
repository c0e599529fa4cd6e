"""What happens in a month, and the order that a seed gives it. Here a sleep is the length of a fault."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from machines import Failure, call, laptop, outside, shut_down, ssh_address, until
from record import Nature
from sites import BLOG, CALENDAR, CMS, STAGING, Site
from team import Team

BOOT_TIME = 15
OVERLAP = 0.3  # the chance that an event which may overlap does so


@dataclass(frozen=True)
class Event:
    name: str
    nature: Nature
    happen: Callable[[Team, Random], object]
    causes: frozenset[str] = frozenset()
    # Events that use the same thing do not overlap. Two failed servers are beyond fleet's guarantees.
    uses: str = "servers"


def deploy(site: Site, team: Team, _: Random) -> None:
    team.deploy(site)


def bad_deploy(bug: str, team: Team, _: Random) -> None:
    try:
        output = team.deploy(CMS, bug)
    except Failure as failure:
        if "Rolling back" not in str(failure) and "is live in prod" not in str(failure):
            raise
    else:
        raise Failure(f"a release that {bug} was deployed: {output}")


def rollback(site: Site, team: Team, _: Random) -> None:
    team.deploy(site)
    laptop(f"fleet rollback {site.flags}")


def spike(site: Site, team: Team, _: Random) -> None:
    team.visitors[site].rush(90)


def night(team: Team, _: Random) -> None:
    for visitors in team.visitors.values():
        visitors.are_asleep = True
    time.sleep(120)
    for visitors in team.visitors.values():
        visitors.are_asleep = False


def trigger(site: Site, bug: str, team: Team) -> str:
    """Returns the frontend. Another event can fail the request. It expires, so that a late one does not trigger the bug again."""
    return until(f"the {bug}", 150, lambda: team.visitors[site].tab().ask("POST", f"/bugs/{bug}?{time.time() + 5}", 202)).text


def leak(site: Site, team: Team, _: Random) -> None:
    trigger(site, "leak", team)
    time.sleep(70)


def hang(team: Team, _: Random) -> None:
    def is_withdrawn() -> None:
        if f"{frontend} no longer gets requests" not in laptop(f"fleet events {CMS.flags} --limit 1000", is_logged=False):
            raise Failure("it is still routed")

    frontend = trigger(CMS, "hang", team)
    until(f"the replacement of {frontend}", 240, is_withdrawn, pause=5)


def endless_log(team: Team, _: Random) -> None:
    """It writes more than a disk holds. The next deploy fixes the bug."""
    trigger(CMS, "log", team)
    time.sleep(100)
    team.deploy(CMS)


def reboot(team: Team, random: Random) -> None:
    server = random.choice(team.servers)
    shut_down(server)
    time.sleep(BOOT_TIME)
    call("power_on", server)


def power_cut(team: Team, random: Random) -> None:
    server = random.choice(team.servers)
    call("power_off", server)
    time.sleep(random.uniform(BOOT_TIME, 90))
    call("power_on", server)


def network_failure(team: Team, random: Random) -> None:
    port = f"to-{random.choice(team.servers)}"
    outside("ip", "link", "set", port, "down")
    time.sleep(random.uniform(2, 10))
    outside("ip", "link", "set", port, "up")
    time.sleep(15)


def slow_server(team: Team, random: Random) -> None:
    server = random.choice(team.servers)
    call("set_cpu", server, "10")
    time.sleep(60)
    call("set_cpu", server, "100")


def unreachable_bucket(_team: Team, _: Random) -> None:
    outside("nft", "table ip bucket { chain input { type filter hook input priority 0; tcp dport 9000 drop; }; }")
    time.sleep(120)
    outside("nft", "delete table ip bucket")


def dead_server(team: Team, random: Random) -> None:
    """Follows "Replace a dead node" in docs/guides/cluster.md."""
    dead = random.choice(team.servers)
    call("power_off", dead)
    team.servers[team.servers.index(dead)] = "four"
    time.sleep(60)
    call("power_on", "four")
    laptop(f"fleet node add {ssh_address('four')}")
    laptop(f"fleet node remove {dead} --no-confirm")


def upgrade(team: Team, _: Random) -> None:
    laptop("rm -r dist && mv new dist && apt-get install -y ./dist/fleet_*.deb")
    laptop(f"fleet cluster upgrade {team.ssh_addresses()}")


def causes(words: str) -> frozenset[str]:
    return frozenset(words.split())


LOST_NODE = causes("AGENT_LOST")
UPGRADE = Event("upgrade", Nature.HARMLESS, upgrade)
DEAD_SERVER = Event("dead server", Nature.SUDDEN, dead_server, LOST_NODE)
EVENTS = (
    *(Event(f"deploy {it.name}", Nature.HARMLESS, partial(deploy, it), uses=it.app) for it in 2 * (BLOG, CMS, CALENDAR) + (STAGING,)),
    *(Event(f"deploy that {it}", Nature.HARMLESS, partial(bad_deploy, it), uses=CMS.app) for it in ("crashes", "fails")),
    *(Event(f"rollback {it.name}", Nature.HARMLESS, partial(rollback, it), uses=it.app) for it in (BLOG, CALENDAR)),
    *(Event(f"spike {it.name}", Nature.SPIKE, partial(spike, it), causes("OVERLOADED")) for it in (BLOG, CMS)),
    Event("night", Nature.HARMLESS, night),
    *(Event(f"leak {it.name}", Nature.FAULT, partial(leak, it), uses=CMS.app) for it in (CMS, STAGING)),
    *2 * [Event("hung frontend", Nature.FAULT, hang, uses=CMS.app)],
    Event("log that fills the disk", Nature.HARMLESS, endless_log, uses=CMS.app),
    *3 * [Event("reboot", Nature.HARMLESS, reboot)],
    Event("power cut", Nature.SUDDEN, power_cut, LOST_NODE),
    *3 * [Event("network failure", Nature.SUDDEN, network_failure)],
    Event("slow server", Nature.SLOW, slow_server),
    Event("unreachable bucket", Nature.HARMLESS, unreachable_bucket, uses="bucket"),
    DEAD_SERVER,
)


def order(seed: int, names: list[str]) -> list[list[Event]]:
    """Returns groups of events that overlap. With `names`, it has only the events whose names begin with one."""
    random = Random(seed)
    groups: list[list[Event]] = []
    for event in random.sample(EVENTS, len(EVENTS)):
        if names and not event.name.startswith(tuple(names)):
            continue
        if groups and may_join(groups[-1], event) and random.random() < OVERLAP:
            groups[-1].append(event)
        else:
            groups.append([event])
    return groups


def may_join(group: list[Event], event: Event) -> bool:
    return len(group) == 1 and group[0].uses != event.uses
