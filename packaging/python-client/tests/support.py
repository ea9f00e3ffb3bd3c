"""Waiting for conditions, commands in the background, and a relay that loses one request or response."""

import os
import re
import socket
import subprocess
import threading
import time
from contextlib import contextmanager

from balsa_cluster import find_program

PATIENCE = 30
FAILOVER_SECONDS = 10
"""Generous for a busy machine, but below the 15 s of a stream's heartbeat and the 30 s of a client's timeout."""
POLL = 0.02


def wait_for(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(POLL)
    return result


@contextmanager
def within(seconds):
    began = time.monotonic()
    yield
    assert time.monotonic() - began < seconds


def values(records):
    return [record.value for record in records]


@contextmanager
def background(cluster, *arguments):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("BALSA_")}
    command = [find_program(), "--servers", cluster.bootstrap_servers, *arguments]
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def receive_message(connection):
    """One HTTP request or response with a Content-Length."""
    with connection.makefile("rb") as stream:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            line = stream.readline()
            assert line, "the connection was closed"
            head += line
        return head + stream.read(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))


def deliver(address, request):
    """Sends a request to a node, and returns the response's status."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), PATIENCE) as node:
        node.sendall(request)
        return int(receive_message(node).split()[1])


@contextmanager
def interceptor(handle):
    """Yields an address whose first request goes to `handle`, and gets no response. Later ones are refused."""

    def serve():
        with listener:
            connection, _ = listener.accept()
        with connection:
            handle(receive_message(connection))

    listener = socket.create_server(("127.0.0.1", 0))
    listener.settimeout(PATIENCE)
    thread = threading.Thread(target=serve)
    address = f"127.0.0.1:{listener.getsockname()[1]}"
    thread.start()
    try:
        yield address
    finally:
        thread.join()
