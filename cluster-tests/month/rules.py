"""What must hold after a month. Each rule returns its violations."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import groupby

from record import Nature, Record, Span, Visit

RECOVERY = 45
LONG_OUTAGE = 60
MIRROR_WINDOW = 60  # README.md, "Guarantees"
ARCHIVE_WINDOW = 120  # "about a minute" in docs/guides/high-availability.md
ALERT_DELAY = 60  # a problem opens after up to 45 s, and the leader checks every 5 s
# Failed visits belong to one outage unless the site has served everybody for this long between them.
CALM = 15
# The right causes of an outage that no event of a server explains.
SYMPTOMS = {"DOWN", "ERRORS", "OVERLOADED"}
GROWTH, NOISE = 1.25, 16 << 20


@dataclass(frozen=True)
class Outage:
    site: str
    visits: list[Visit]

    @property
    def began(self) -> float:
        return self.visits[0].due

    @property
    def ended(self) -> float:
        return self.visits[-1].due

    def __str__(self) -> str:
        return f"{self.site} failed {len(self.visits)} visits in {self.ended - self.began:.0f} s, the last with {self.visits[-1].error}"


def outages(record: Record) -> Iterator[Outage]:
    failed = sorted((it for it in record.visits if it.error and it.site != "staging"), key=lambda it: (it.site, it.due))
    for site, visits in groupby(failed, lambda it: it.site):
        outage = Outage(site, [next(visits)])
        for visit in visits:
            if visit.due - outage.ended > CALM:
                yield outage
                outage = Outage(site, [])
            outage.visits.append(visit)
        yield outage


def during(record: Record, began: float, ended: float) -> list[Span]:
    return [it for it in record.spans if it.began <= ended and began <= it.ended]


def spans_of(record: Record, outage: Outage) -> list[Span]:
    return during(record, outage.began, outage.visits[0].ended)


def faults_of(record: Record, outage: Outage) -> list[Span]:
    return [it for it in spans_of(record, outage) if it.nature != Nature.HARMLESS]


def named(spans: list[Span]) -> str:
    return " and ".join(it.name for it in spans) or "no event"


def acknowledged(record: Record) -> Iterator[Visit]:
    return (it for it in record.visits if it.word and not it.error)


def writes_are_kept(record: Record) -> Iterator[str]:
    def is_in_window(visit: Visit) -> bool:
        # A server that is cut off can still acknowledge writes until it is fenced.
        sudden = (it for it in record.spans if it.nature == Nature.SUDDEN)
        return visit.site == "calendar" and any(it.began - MIRROR_WINDOW <= visit.ended <= it.began + CALM for it in sudden)

    for site, words in record.stored.items():
        if lost := [it for it in acknowledged(record) if it.site == site and it.word not in words and not is_in_window(it)]:
            yield f"{named(during(record, lost[0].due, lost[0].ended + MIRROR_WINDOW))}: {site} lost {len(lost)} writes"


def planned_events_fail_nothing(record: Record) -> Iterator[str]:
    for outage in outages(record):
        if not faults_of(record, outage):
            yield f"{named(spans_of(record, outage))}: {outage}"


def production_recovers(record: Record) -> Iterator[str]:
    """A spike may fail visits while it lasts, if the site serves as many as on another day."""
    for outage in outages(record):
        faults = faults_of(record, outage)
        if len(faults) != 1:
            continue
        began = outage.began
        if faults[0].nature == Nature.SPIKE and faults[0].name.endswith(outage.site):
            served = [it.due for it in record.visits if it.site == outage.site and not it.error]
            for start in range(int(began + RECOVERY), int(min(outage.ended, faults[0].ended)) - 10):
                if sum(start <= it < start + 10 for it in served) < 10:
                    yield f"{faults[0].name}: {outage.site} served fewer than 10 visits in 10 s"
                    break
            began = faults[0].ended
        # README.md, "Guarantees": a slow node keeps its databases and its share of the visitors.
        grace = faults[0].ended - began if faults[0].nature == Nature.SLOW else 0
        if outage.ended - began > max(RECOVERY, grace):
            yield f"{faults[0].name}: {outage}"


def long_outages_cause_one_alert(record: Record) -> Iterator[str]:
    for outage in outages(record):
        if outage.ended - outage.began <= LONG_OUTAGE:
            continue
        spans = spans_of(record, outage)
        began = min((it.began for it in spans), default=outage.began)
        causes = {cause for it in spans for cause in it.causes} or SYMPTOMS
        ended = min([outage.ended + ALERT_DELAY, *(it.began for it in record.spans if it.began > outage.ended)])
        # The next rule finds those with another cause.
        right = [it for it in record.alerts if it.cause in causes and it.at <= ended]
        # A problem that an earlier event has opened, and that lasts through the outage, gets no second alert.
        alerts = [it.title for it in right if began <= it.at] or [it.title for it in right if outage.ended <= it.resolved]
        if not 1 <= len(alerts) <= len(faults_of(record, outage)):
            yield f"{named(spans)}: an outage of {outage.site} caused {len(alerts)} alerts with its cause: {alerts}"


def other_events_wake_nobody(record: Record) -> Iterator[str]:
    """A slow server or two faults at once may need the operator, if production suffers from them."""

    def needs_operator(faults: list[Span]) -> bool:
        return len(faults) > 1 or any(it.nature == Nature.SLOW for it in faults)

    severe = [it for it in outages(record) if needs_operator(faults_of(record, it))]
    for alert in record.alerts:
        spans = during(record, alert.at - ALERT_DELAY, alert.at)
        is_symptom = alert.cause in SYMPTOMS and any(it.began <= alert.at <= it.ended + ALERT_DELAY for it in severe)
        if alert.is_critical and not is_symptom and not any(alert.cause in it.causes for it in spans):
            yield f"{named(spans)}: {alert.title}"


def commands_work(record: Record) -> Iterator[str]:
    yield from (f"{it.name}: {it.error}" for it in record.spans if it.error)
    yield from (f"{it.title}: {it.error}" for it in record.alerts if it.error)
    yield from record.errors


def no_problem_remains(record: Record) -> Iterator[str]:
    yield from record.open_problems


def usage_levels_off(record: Record) -> Iterator[str]:
    """Steady growth from nothing would make the last quarter a third higher than the rest."""
    split = len(record.usage) * 3 // 4
    for name in ("memory", "disk"):
        sizes = [getattr(it, name) for it in record.usage]
        before, after = max(sizes[:split], default=0), max(sizes[split:], default=0)
        if not before or after > max(before * GROWTH, before + NOISE):
            yield f"{name} has grown from {before >> 20} to {after >> 20} MiB in the last quarter"


def bucket_restores_all(record: Record) -> Iterator[str]:
    """Only PostgreSQL is archived continuously, and the next snapshot of the other data is due in a day."""
    for site in sorted({it.site for it in record.visits}):
        horizon = record.servers_destroyed - ARCHIVE_WINDOW if site in ("cms", "staging") else record.backed_up
        expected = {it.word for it in acknowledged(record) if it.site == site and it.ended < horizon}
        if missing := expected - record.restored.get(site, set()):
            yield f"{site} lacks {len(missing)} of {len(expected)} writes"


RULES: dict[str, Callable[[Record], Iterator[str]]] = {
    "No acknowledged write is lost, except by a mirror in a sudden failure": writes_are_kept,
    "Planned events fail no request": planned_events_fail_nothing,
    f"After a single fault, production serves again within {RECOVERY} s, or when a slow server recovers": production_recovers,
    "An outage of over a minute causes one alert, with the right cause": long_outages_cause_one_alert,
    "Events that need no action cause no critical alert": other_events_wake_nobody,
    "Commands do what the team meant": commands_work,
    "At the end, no problem is open and the cluster is protected": no_problem_remains,
    "fleet's own memory and disk use have levelled off": usage_levels_off,
    "The bucket alone restores all apps": bucket_restores_all,
}


def judge(record: Record) -> dict[str, list[str]]:
    return {title: list(rule(record)) for title, rule in RULES.items()}
