"""Sums a month up as a row of the table in docs/benchmarks.md. Staging does not count."""

import statistics

from record import Nature, Record
from rules import acknowledged, faults_of, outages


def figures(record: Record) -> str:
    visits = [it for it in record.visits if it.site != "staging" and it.due >= record.backed_up]
    faults = [it for it in outages(record) if all(span.nature != Nature.SPIKE for span in faults_of(record, it))]
    lost = [it for it in acknowledged(record) if it.word not in record.stored.get(it.site, ())]
    latency = statistics.quantiles((1000 * (it.ended - it.due) for it in visits if not it.error), n=100)
    columns = {
        "Seed": record.seed,
        "Minutes": round((max(it.due for it in visits) - min(it.due for it in visits)) / 60),
        "Visits": f"{len(visits):,}",
        "Failed": f"{sum(bool(it.error) for it in visits):,}",
        "Outside spikes": sum(len(it.visits) for it in faults),
        "Longest outage": f"{max((it.ended - it.began for it in faults), default=0):.0f} s",
        "Lost writes": len(lost),
        "Critical alerts": sum(it.is_critical for it in record.alerts),
        "Latency: p50, p99": f"{latency[49]:,.0f}, {latency[98]:,.0f} ms",
        "fleet's memory, disk": f"{max(it.memory for it in record.usage) >> 20}, {max(it.disk for it in record.usage) >> 20} MiB",
    }
    return "".join(f"| {' | '.join(map(str, row))} |\n" for row in (columns, columns.values()))
