#!/bin/sh
# Runs a node as the main process of a container. The agent leaves the node's other processes running when
# it exits, but the end of the container would kill them, so they are stopped in order first.
set -u

# A cgroup with processes cannot give controllers to its children, so this container's own move into one.
cgroup=/sys/fs/cgroup
if [ -w $cgroup/cgroup.subtree_control ] && [ -e $cgroup/cgroup.type ] && mkdir -p $cgroup/init; then
    xargs -n 1 <$cgroup/cgroup.procs >$cgroup/init/cgroup.procs 2>/dev/null
fi

trap : TERM INT
fleetd "$@" &
wait $!
status=$?
fleetd stop --all
# A status above 128 means that a signal interrupted the wait.
[ "$status" -gt 128 ] || exit "$status"
wait $!
