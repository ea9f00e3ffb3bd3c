"""A proxy in front of each node, which can delay a Kafka request for any time.

To delay a request, it closes the client's connection and keeps its own to the node. The client then retries on a new
connection, while the node still takes the old one for alive. Responses name the proxies in place of the nodes.
"""

import contextlib
import socket
import threading

PRODUCE, ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT = 0, 24, 25, 26, 28
HOST = "127.0.0.1"


def frames(connection):
    with contextlib.suppress(OSError), connection.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size, "big"))


def disconnect(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def in_background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Link:
    """A client's connection, and the proxy's own to the node."""

    def __init__(self, client, node):
        self.client, self.node = client, node
        self.delayed = None
        # Set once the node has answered the delayed request, or has disconnected.
        self.settled = threading.Event()
        for connection in (client, node):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


class Delay:
    """Catches the next request of one kind that names a transactional id."""

    def __init__(self, api, transactional_id):
        self.api, self.transactional_id, self.link = api, transactional_id, None

    def has_caught(self):
        return self.link is not None

    def matches(self, request):
        after_client_id = 14 + max(0, int.from_bytes(request[12:14], "big", signed=True))
        # The id comes first, after its length: two bytes, or one after the header's empty tags.
        names_id = request.startswith(self.transactional_id.encode(), after_client_id + 2)
        return names_id and int.from_bytes(request[4:6], "big") == self.api

    def deliver(self):
        """Returns once the node has dealt with the request."""
        what = f"request {self.api} of {self.transactional_id}"
        assert not self.link.settled.is_set(), f"the node disconnected before it got {what}"
        self.link.node.sendall(self.link.delayed)
        assert self.link.settled.wait(60), f"the node ignores {what}"
        disconnect(self.link.node)


class Proxy:
    def __init__(self, servers, first_port):
        self.ports = {int(server.split(":")[1]): port for port, server in enumerate(servers.split(","), first_port)}
        self.servers = ",".join(f"{HOST}:{port}" for port in self.ports.values())
        self.waiting, self.lock = [], threading.Lock()
        for node_port, port in self.ports.items():
            in_background(self.accept, socket.create_server((HOST, port)), node_port)

    def delay(self, api, transactional_id):
        with self.lock:
            self.waiting.append(Delay(api, transactional_id))
            return self.waiting[-1]

    def accept(self, listener, node_port):
        while True:
            client, _ = listener.accept()
            try:
                link = Link(client, socket.create_connection((HOST, node_port)))
            except OSError:
                client.close()
                continue
            in_background(self.forward_requests, link)
            in_background(self.forward_responses, link)

    def catches(self, link, request):
        with self.lock:
            delay = next((delay for delay in self.waiting if delay.matches(request)), None)
            if delay:
                self.waiting.remove(delay)
                link.delayed, delay.link = request, link
            return delay is not None

    def forward_requests(self, link):
        for request in frames(link.client):
            if self.catches(link, request):
                disconnect(link.client)
                return
            with contextlib.suppress(OSError):
                link.node.sendall(request)
        disconnect(link.node)

    def forward_responses(self, link):
        for response in frames(link.node):
            correlation_id = response[4:8]
            if link.delayed and link.delayed[8:12] == correlation_id:
                break
            for ports in self.ports.items():
                response = response.replace(*(HOST.encode() + port.to_bytes(4, "big") for port in ports))
            with contextlib.suppress(OSError):
                link.client.sendall(response)
        link.settled.set()
        disconnect(link.client)
