"""What was observed from outside the cluster. Times are seconds of `time.monotonic`."""

import math
from dataclasses import dataclass, field
from enum import Enum


class Nature(Enum):
    # A planned event, or a fault that visitors must not notice.
    HARMLESS = "harmless"
    FAULT = "fault"
    # A fault that takes a server away without warning, so that a mirror may take over.
    SUDDEN = "sudden"
    SPIKE = "spike"
    SLOW = "slow"


@dataclass(frozen=True)
class Visit:
    site: str
    due: float
    ended: float
    # Empty if the visitor was served.
    error: str = ""
    # What the visitor has written, if anything.
    word: str = ""


@dataclass
class Span:
    """An event, until the cluster was protected again."""

    name: str
    nature: Nature
    # The kinds of problems and the types of events that an alert may name as its cause.
    causes: frozenset[str]
    began: float
    ended: float
    # A command of the event did not do what the user meant.
    error: str = ""


@dataclass
class Alert:
    at: float
    cause: str
    is_critical: bool
    title: str
    # Why the command that it names has failed.
    error: str = ""
    resolved: float = math.inf


@dataclass(frozen=True)
class Usage:
    """The bytes that fleet itself uses on the server that has most."""

    at: float
    memory: int
    disk: int


@dataclass
class Record:
    seed: int
    visits: list[Visit] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    alerts: list[Alert] = field(default_factory=list)
    usage: list[Usage] = field(default_factory=list)
    # The words that each site has at the end, and after a restore from the bucket. A site that cannot be read is an error.
    stored: dict[str, set[str]] = field(default_factory=dict)
    restored: dict[str, set[str]] = field(default_factory=dict)
    backed_up: float = 0
    servers_destroyed: float = 0
    open_problems: list[str] = field(default_factory=list)
    # What kept the test from reading the above.
    errors: list[str] = field(default_factory=list)
