"""Keeps a new frontend from starting while the Redis key `hold` names its release."""

import time

import store
from release import STAMP


def is_held() -> bool:
    try:
        return bool(store.queue.get("hold") == STAMP)
    except store.ERRORS:
        return True


while is_held():
    time.sleep(0.2)
