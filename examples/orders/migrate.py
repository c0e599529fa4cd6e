"""The migration. It runs before each release starts, while the old release still serves."""

import store

# `id` is not unique, so that a request that is delivered twice shows as two rows.
store.sql("CREATE TABLE IF NOT EXISTS orders (id text NOT NULL, web text, api text, worker text)")
store.sql("CREATE INDEX IF NOT EXISTS orders_by_id ON orders (id)")
store.sql("CREATE TABLE IF NOT EXISTS tallies (job text, stamp text, orders bigint)")
