"""Pooled connections to PostgreSQL and Redis."""

import os
import threading
from typing import Any

import psycopg2  # type: ignore
import redis  # type: ignore

ERRORS = (psycopg2.Error, redis.RedisError)

queue: Any = redis.from_url(os.environ["QUEUE_URL"], decode_responses=True)
_idle: list[Any] = []
# Without a limit, a slow moment would use up the connections that PostgreSQL allows.
_slots = threading.Semaphore(4)


def sql(statement: str, *values: str) -> list[tuple[Any, ...]]:
    """Runs and commits one statement. It is never repeated, because a failed one may have committed."""
    with _slots:
        connection = _connect()
        with connection.cursor() as cursor:
            cursor.execute(statement, values)
            rows: list[tuple[Any, ...]] = cursor.fetchall() if cursor.description else []
        _idle.append(connection)
        return rows


def _connect() -> Any:
    while True:
        try:
            connection = _idle.pop()
            connection.cursor().execute("SELECT 1")
            return connection
        except psycopg2.Error:
            continue  # a fail-over or a move has closed it
        except IndexError:
            connection = psycopg2.connect(os.environ["DATABASE_URL"])
            connection.autocommit = True
            return connection
