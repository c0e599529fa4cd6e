"""Each rule finds a flaw that is planted in a good month, and no other rule objects to it."""

import unittest
from collections.abc import Callable, Iterator
from dataclasses import replace
from xml.etree import ElementTree

import rules
from figures import figures
from page import Page
from record import Alert, Nature, Record, Span, Usage, Visit

DEPLOY, POWER_CUT, SPIKE, END = 200, 500, 800, 1200


def good_month() -> Record:
    record = Record(seed=1, backed_up=5, servers_destroyed=END)
    for site in ("blog", "calendar", "cms", "staging"):
        record.visits += [Visit(site, it, it + 0.1, word=f"word{it}") for it in range(END)]
        record.stored[site] = {f"word{it}" for it in range(END)}
        record.restored[site] = set(record.stored[site])
    record.spans = [
        Span("deploy cms", Nature.HARMLESS, frozenset(), DEPLOY, DEPLOY + 100),
        Span("power cut", Nature.SUDDEN, frozenset({"AGENT_LOST"}), POWER_CUT, POWER_CUT + 100),
        Span("spike cms", Nature.SPIKE, frozenset({"OVERLOADED"}), SPIKE, SPIKE + 100),
    ]
    record.alerts = [
        Alert(POWER_CUT + 20, "AGENT_LOST", True, "Node <one> is lost"),
        Alert(SPIKE + 30, "OVERLOADED", True, "web is overloaded", resolved=SPIKE + 130),
    ]
    record.usage = [Usage(it, min(it, 600) << 20, 100 << 20) for it in range(END)]
    fail(record, "calendar", POWER_CUT, POWER_CUT + 40)
    record.stored["calendar"].remove(f"word{POWER_CUT - 30}")
    record.visits += [Visit("cms", it + 0.5, it + 1, "503") for it in range(SPIKE, SPIKE + 100)]
    return record


def fail(record: Record, site: str, began: int, ended: int) -> None:
    record.visits = [replace(it, error="503") if it.site == site and began <= it.due <= ended else it for it in record.visits]


class Rules(unittest.TestCase):
    def setUp(self) -> None:
        self.record = good_month()

    def expect(self, *broken: Callable[[Record], Iterator[str]]) -> None:
        self.assertEqual([it for it in rules.RULES.values() if list(it(self.record))], list(broken))

    def test_a_good_month_passes(self) -> None:
        fail(self.record, "staging", DEPLOY, END)
        self.record.restored["blog"] = {f"word{it}" for it in range(5)}
        self.expect()

    def test_a_database_may_lose_nothing(self) -> None:
        self.record.stored["blog"].remove(f"word{POWER_CUT - 1}")
        self.expect(rules.writes_are_kept)

    def test_a_mirror_may_lose_only_the_last_minute(self) -> None:
        self.record.stored["calendar"].remove(f"word{POWER_CUT - 62}")
        self.expect(rules.writes_are_kept)

    def test_a_mirror_may_lose_nothing_in_a_planned_event(self) -> None:
        self.record.stored["calendar"].remove(f"word{DEPLOY - 1}")
        self.expect(rules.writes_are_kept)

    def test_one_failed_visit_in_a_deploy(self) -> None:
        fail(self.record, "cms", DEPLOY + 9, DEPLOY + 9)
        self.expect(rules.planned_events_fail_nothing)

    def test_a_failed_visit_between_events(self) -> None:
        fail(self.record, "blog", 100, 100)
        self.expect(rules.planned_events_fail_nothing)

    def test_a_slow_recovery(self) -> None:
        fail(self.record, "calendar", POWER_CUT + 50, POWER_CUT + 50)
        self.expect(rules.production_recovers)

    def test_a_spike_that_serves_nobody(self) -> None:
        fail(self.record, "cms", SPIKE + 60, SPIKE + 80)
        self.expect(rules.production_recovers)

    def test_a_long_outage_without_an_alert(self) -> None:
        del self.record.alerts[0]
        fail(self.record, "cms", POWER_CUT, POWER_CUT + 70)
        self.expect(rules.production_recovers, rules.long_outages_cause_one_alert)

    def test_a_long_outage_with_two_alerts(self) -> None:
        self.record.alerts.append(replace(self.record.alerts[0], at=POWER_CUT + 50))
        fail(self.record, "cms", POWER_CUT, POWER_CUT + 70)
        self.expect(rules.production_recovers, rules.long_outages_cause_one_alert)

    def test_the_next_event_may_have_its_own_alert(self) -> None:
        self.record.spans.append(replace(self.record.spans[-1], name="spike blog", began=SPIKE + 115, ended=SPIKE + 200))
        self.record.alerts.append(replace(self.record.alerts[-1], at=SPIKE + 150))
        self.expect()

    def test_an_earlier_alert_counts_only_while_it_stays_open(self) -> None:
        self.record.spans.append(replace(self.record.spans[-1], began=SPIKE - 50, ended=SPIKE - 20))
        self.record.alerts[-1] = replace(self.record.alerts[-1], at=SPIKE - 10)
        self.expect()
        self.record.alerts[-1].resolved = SPIKE + 50
        self.expect(rules.long_outages_cause_one_alert)

    def test_a_critical_alert_in_a_deploy(self) -> None:
        self.record.alerts.append(Alert(DEPLOY + 20, "DOWN", True, "web is down"))
        self.expect(rules.other_events_wake_nobody)

    def test_two_faults_may_cause_an_outage_but_not_in_silence(self) -> None:
        self.record.spans += [Span(it, Nature.FAULT, frozenset(), 1000, 1100) for it in ("hung frontend", "slow server")]
        fail(self.record, "cms", 1010, 1090)
        self.expect(rules.long_outages_cause_one_alert)
        self.record.alerts.append(Alert(1040, "ERRORS", True, "Most requests fail"))
        self.expect()

    def test_an_outage_must_end_when_a_slow_server_recovers(self) -> None:
        self.record.spans.append(Span("slow server", Nature.SLOW, frozenset(), 1000, 1055))
        self.record.alerts.append(Alert(1040, "ERRORS", True, "Most requests fail"))
        self.expect(rules.other_events_wake_nobody)
        fail(self.record, "cms", 1001, 1055)
        self.expect()
        fail(self.record, "cms", 1056, 1056)
        self.expect(rules.production_recovers)

    def test_a_failed_command(self) -> None:
        self.record.spans[0].error = "status 1"
        self.expect(rules.commands_work)

    def test_an_open_problem(self) -> None:
        self.record.open_problems.append("the disk is full")
        self.expect(rules.no_problem_remains)

    def test_steady_growth(self) -> None:
        self.record.usage = [replace(it, disk=int(it.at) << 20) for it in self.record.usage]
        self.expect(rules.usage_levels_off)

    def test_an_old_archive(self) -> None:
        self.record.restored["cms"].remove(f"word{END - 130}")
        self.expect(rules.bucket_restores_all)

    def test_the_figures(self) -> None:
        expected = "| 1 | 20 | 3,685 | 141 | 41 | 40 s | 1 | 2 | 100, 100 ms | 600, 100 MiB |"
        self.assertEqual(figures(self.record).splitlines()[-1], expected)

    def test_the_page_keeps_text_as_text(self) -> None:
        page = ElementTree.fromstring(Page(self.record).draw({"A rule": ["500 <html>"]}))
        self.assertLessEqual({"500 <html>", "Node <one> is lost", "power cut"}, set(page.itertext()))
