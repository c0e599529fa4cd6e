"""Prints all data of an environment as JSON. It runs in the worker, which has the volume."""

import json
from pathlib import Path

import store

# The queue is read first: if it is empty, the rows and files are final.
queued = store.queue.llen("jobs")
rows = store.sql("SELECT id, web, api, worker FROM orders ORDER BY id")
receipts = [path for path in Path("/receipts").glob("[!.]*") if path.is_file()]
print(json.dumps({
    "queued": queued,
    "rows": [dict(zip(["id", "web", "api", "worker"], row)) for row in rows],
    "files": {path.name: path.read_text() for path in receipts},
    "file_times": {path.name: path.stat().st_mtime for path in receipts},
    "tallies": [job for job, in store.sql("SELECT job FROM tallies")],
}))
