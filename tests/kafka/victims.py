"""Chooses the nodes to kill under a client's own tests."""

from scenario import COORDINATOR, SERVERS, balsa, partitions, wait_until_healthy


def coordinator():
    return partitions(COORDINATOR)[0]["leader"]


def choose_gateway():
    """Returns a node to spare, and its address. With `one_address`, a client that knows only this node connects to no other."""
    # The first committed offset creates the coordinator.
    balsa("topic", "create", "first")
    balsa("consumers", "reset", "first", "first", "--to", "0")
    node = 2 if coordinator() == 3 else 3
    return node, SERVERS.split(",")[node - 1]


def next_victim(spared):
    """Waits until the cluster is healthy. Returns the coordinator's node, or node 1 if that one is spared."""
    wait_until_healthy()
    node = coordinator()
    return 1 if node == spared else node
