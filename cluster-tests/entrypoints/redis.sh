#!/bin/sh
# Behaves like the entrypoint of the official redis image.
set -eu
if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
    chown -R redis .
    exec gosu redis "$@"
fi
exec "$@"
