"""Draws the result: the events, the visits of each site and the alerts over time, and a line for each rule."""

import math
import statistics
from collections import defaultdict
from collections.abc import Iterator
from html import escape

from record import Nature, Record, Visit

LEFT, WIDTH, ROW = 90, 1000, 56
COLUMNS = 250
GREEN, RED, AMBER, BLUE, GREY = "#7fbf8e", "#d1242f", "#bf8700", "#0550ae", "#57606a"


class Page:
    def __init__(self, record: Record) -> None:
        self._record = record
        visits = [it for it in record.visits if it.due > record.backed_up]
        self._began = min(it.due for it in visits)
        self._length = max(it.ended for it in visits) - self._began
        self._sites: dict[str, list[Visit]] = defaultdict(list)
        for visit in visits:
            self._sites[visit.site].append(visit)
        self._y = 0

    def draw(self, verdict: dict[str, list[str]]) -> str:
        shapes = [*self._title(), *self._events(), *self._visits(), *self._alerts(), *self._axis(), *self._rules(verdict)]
        size = f'viewBox="0 0 {LEFT + WIDTH + 60} {self._y + 12}"'
        head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
        return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *shapes, "</svg>\n"])

    def _x(self, time: float) -> float:
        return round(LEFT + WIDTH * min(1, (time - self._began) / self._length), 1)

    def _down(self, height: int) -> int:
        self._y += height
        return self._y

    def _title(self) -> Iterator[str]:
        legend = "Bars: the share of visits that were served and that failed. Line: median latency, from 10 ms to 10 s on a log scale."
        yield text(10, self._down(20), f"Seed {self._record.seed}. {legend}")

    def _events(self) -> Iterator[str]:
        top = self._down(125)
        ended = label = 0.0
        for span in sorted(self._record.spans, key=lambda it: it.began):
            x, colour = self._x(span.began), GREY if span.nature == Nature.HARMLESS else AMBER
            yield bar(x, top + 7 * (span.began < ended), self._x(span.ended) - x, 6, colour)
            label = max(x + 4, label + 14)
            yield f'<g transform="translate({label} {top - 4}) rotate(-60)">{text(0, 0, span.name, colour)}</g>'
            ended = max(ended, span.ended)
        self._down(14)

    def _visits(self) -> Iterator[str]:
        height, width = ROW - 8, WIDTH / COLUMNS
        for site, visits in sorted(self._sites.items()):
            bottom = self._down(ROW)
            columns: dict[float, list[Visit]] = defaultdict(list)
            for visit in visits:
                columns[LEFT + (self._x(visit.due) - LEFT) // width * width].append(visit)
            points = []
            for x, column in sorted(columns.items()):
                failed = math.ceil(height * sum(bool(it.error) for it in column) / len(column))
                yield bar(x, bottom - height + failed, width, height - failed, GREEN)
                yield bar(x, bottom - height, width, failed, RED)
                latency = statistics.median(it.ended - it.due for it in column)
                points.append(f"{x + width / 2},{bottom - height * (math.log10(max(latency, 0.01)) + 2) / 3:.1f}")
            yield f'<polyline points="{" ".join(points)}" fill="none" stroke="{BLUE}"/>'
            yield text(10, bottom - height // 2 + 4, site)

    def _alerts(self) -> Iterator[str]:
        y = self._down(18)
        yield text(10, y + 4, "alerts")
        for alert in self._record.alerts:
            colour = RED if alert.is_critical else AMBER
            yield f'<circle cx="{self._x(alert.at)}" cy="{y}" r="4" fill="{colour}"><title>{escape(alert.title)}</title></circle>'

    def _axis(self) -> Iterator[str]:
        y = self._down(22)
        for minute in range(0, int(self._length / 60) + 1, 5):
            yield text(self._x(self._began + 60 * minute), y, f"{minute} min", GREY)
        self._down(8)

    def _rules(self, verdict: dict[str, list[str]]) -> Iterator[str]:
        for title, violations in verdict.items():
            y = self._down(18)
            yield text(10, y, "FAIL" if violations else "ok", RED if violations else GREY)
            yield text(LEFT, y, title)
            for violation in violations:
                yield text(LEFT + 20, self._down(16), " ".join(violation.split())[:150], RED)


def text(x: float, y: float, words: str, colour: str = "black") -> str:
    return f'<text x="{x}" y="{y}" fill="{colour}">{escape(words)}</text>'


def bar(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<rect x="{x}" y="{y}" width="{width:.1f}" height="{height}" fill="{colour}"/>' if height else ""
