from contextlib import ExitStack

import pytest
from balsa_client import Client


@pytest.fixture
def cleanup(balsa_cluster):
    """Closes what a test has opened, before its cluster stops."""
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def connect(balsa_cluster, cleanup):
    """Makes a client that begins with the node or address `first`."""

    def connect(first=1, **options):
        first = balsa_cluster.nodes.get(first, first)
        others = [address for address in balsa_cluster.nodes.values() if address != first]
        return cleanup.enter_context(Client([first, *others], **options))

    return connect


@pytest.fixture
def client(connect):
    return connect()
