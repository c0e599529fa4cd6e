"""Reads the JUnit report of one run of cargo-nextest.

usage: test-report.py JUNIT TIMES FAILURES

Prints the results in the form of scripts/results.sh. Appends a line for each test to the file TIMES, and the output of
each failed test to the file FAILURES.
"""
import re
import sys
from collections import Counter
from xml.etree import ElementTree

SKIP_LINE = re.compile(r"SKIPPED: (.*)")  # fleet_testing::skip prints it
FIRST_LINES, LAST_LINES, LINE_LENGTH = 10, 30, 400


def output(case: ElementTree.Element) -> str:
    return case.findtext("system-out", "") + case.findtext("system-err", "")


def outcome(case: ElementTree.Element) -> tuple[str, str]:
    """Returns the result of a test, and the reason if it did not pass."""
    for tag in ("failure", "error"):
        if (failure := case.find(tag)) is not None:
            return "failed", failure.get("type", tag)
    if reasons := dict.fromkeys(SKIP_LINE.findall(output(case))):
        return "skipped", "; ".join(reasons)
    return "passed", ""


def excerpt(text: str) -> str:
    lines = [line[:LINE_LENGTH] for line in text.splitlines() if line.strip()]
    if len(lines) > FIRST_LINES + LAST_LINES:
        lines[FIRST_LINES:-LAST_LINES] = ["[...]"]
    return "\n".join(lines)


def main(junit: str, times_path: str, failures_path: str) -> None:
    counts: Counter[str] = Counter()
    with open(times_path, "a", encoding="utf-8") as times, open(failures_path, "a", encoding="utf-8") as failures:
        for case in ElementTree.parse(junit).iter("testcase"):
            name, (result, reason) = f"{case.get('classname')} {case.get('name')}", outcome(case)
            counts[result] += 1
            print(case.get("time", "0"), result, name, reason, sep="\t", file=times)
            if result in ("failed", "skipped"):
                print(f"{result}: {name}: {reason}")
            if result == "failed":
                print(f"---- {name} ----\n{excerpt(output(case))}\n", file=failures)
    print("count", counts["passed"], counts["failed"])


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
