#!/bin/sh
# check.sh BIN: checks that fleet and fleetd in the directory BIN read the data that version 0.5.0 stored.
exec /usr/bin/python3 "$(dirname "$0")/stored.py" check "${1:?usage: $0 BIN}"
