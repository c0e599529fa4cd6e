"""The timer. It records the number of orders under the name of its job, which is the host name."""

import socket

import store
from release import STAMP

store.sql("INSERT INTO tallies SELECT %s, %s, count(*) FROM orders", socket.gethostname(), STAMP)
