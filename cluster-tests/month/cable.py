"""usage: cable.py OUTER INNER

Creates two network devices that are connected like a veth pair, and delays what leaves INNER. Many kernels in virtual
machines have no netem. It continues in the background until one of the devices is deleted.
"""

import errno
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

DELAY = 0.001  # each of two servers adds it to a round trip

# linux/if_tun.h
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x2, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2


def create(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI | IFF_VNET_HDR))
    # A frame then carries up to 64 KiB, so that Python is fast enough for images.
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    return device


def send(device: int, frame: bytes) -> None:
    try:
        os.write(device, frame)
    except OSError as error:
        if error.errno != errno.EIO:  # the device is down
            raise


def relay(outer: int, inner: int) -> None:
    delayed: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0, delayed[0][0] - time.monotonic()) if delayed else None
        for device in select.select([outer, inner], [], [], timeout)[0]:
            frame = os.read(device, 1 << 17)
            if device == inner:
                delayed.append((time.monotonic() + DELAY, frame))
            else:
                send(inner, frame)
        while delayed and delayed[0][0] <= time.monotonic():
            send(outer, delayed.popleft()[1])


def main() -> None:
    outer, inner = map(create, sys.argv[1:])
    if os.fork() == 0:
        try:
            relay(outer, inner)
        except OSError as error:
            if error.errno != errno.EBADFD:  # the device was deleted
                raise


if __name__ == "__main__":
    main()
