"""A private network in which each node has a near address and a far one. Packets to a far address are delayed."""

import collections
import contextlib
import fcntl
import multiprocessing
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Iterator

NEAR, FAR = "10.79.0.", "10.79.1."
NODES = (1, 2, 3)
# Large packets keep the cost of the delay small beside that of the servers.
PACKET_BYTES = 65_000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def carry(device: int, delay_s: float) -> None:
    """Delivers each packet from the sender's far address to the receiver's near one. Its checksums stay valid."""
    queue: collections.deque[tuple[float, bytearray]] = collections.deque()
    while True:
        if select.select([device], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)[0]:
            packet = bytearray(os.read(device, PACKET_BYTES))
            if packet[0] >> 4 == 4:
                packet[14], packet[18] = packet[18], packet[14]
                queue.append((time.monotonic() + delay_s, packet))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


@contextlib.contextmanager
def link(round_trip_ms: int) -> Iterator[None]:
    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI))
        commands = ["link set lo up", f"link set far mtu {PACKET_BYTES} txqueuelen 10000 up"]
        commands += [f"address add {NEAR}{node} dev far" for node in NODES]
        commands += [f"route add {FAR}0/24 dev far congctl cubic"]
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
        carrier = multiprocessing.get_context("fork").Process(target=carry, args=(device.fileno(), round_trip_ms / 2e3))
        carrier.start()
        try:
            yield
        finally:
            carrier.kill()
            carrier.join()


def tcp_rate(seconds: float) -> float:
    """The MB/s of one TCP connection to a far address, after a second to reach its speed."""

    def send(port: int) -> None:
        with socket.create_connection((FAR + "1", port)) as connection, contextlib.suppress(OSError):
            while True:
                connection.sendall(bytes(1 << 20))

    with socket.create_server((NEAR + "1", 0)) as server:
        threading.Thread(target=send, args=(server.getsockname()[1],), daemon=True).start()
        with server.accept()[0] as connection:
            began, received = time.monotonic() + 1, 0
            while (now := time.monotonic()) < began + seconds:
                received += len(connection.recv(1 << 20)) * (now > began)
    return received / 1e6 / seconds
