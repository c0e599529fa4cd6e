"""The internal API. It stores an order and queues its job before it acknowledges it."""

import time

import store
from release import STAMP
from server import Response, serve


def place_order(order: str, web_stamp: bytes) -> Response:
    try:
        store.sql("INSERT INTO orders (id, web, api) VALUES (%s, %s, %s)", order, web_stamp.decode(), STAMP)
        store.queue.lpush("jobs", order)
    except store.ERRORS as error:
        return 500, f"store unavailable: {error!r}"
    time.sleep(1)  # stands for a call to a payment provider
    return 201, STAMP


serve(place_order)
