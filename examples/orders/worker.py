"""The queue worker. It writes a receipt for each order, and finishes its job on SIGTERM."""

import os
import signal
import tempfile
import threading
import time

import store
from release import STAMP


def write_receipt(order: str) -> None:
    if order.endswith("0"):
        time.sleep(0.5)  # some jobs are slow
    with tempfile.NamedTemporaryFile("w", dir="/receipts", prefix=".", delete=False) as file:
        file.write(STAMP)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, f"/receipts/{order}")
    store.sql("UPDATE orders SET worker = %s WHERE id = %s", STAMP, order)


stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
while not stopping.is_set():
    try:
        # A job stays in the list until it is done. So a crash loses none, but a job can run twice.
        if job := store.queue.brpoplpush("jobs", "jobs", timeout=1):
            write_receipt(job)
            store.queue.lrem("jobs", 1, job)
    except store.ERRORS as error:
        print(f"store unavailable: {error!r}")
        time.sleep(0.5)
