"""The pytest plugin: the fixture `balsa_cluster`, its marker, and the nodes' logs in the report of a failed test."""

from collections.abc import Iterator
from contextlib import suppress

import pytest

from . import Cluster

_LOG_LINES = 15


def pytest_configure(config):
    config.addinivalue_line("markers", "balsa(nodes=3, secure=False, zones=None, timeout=60): configures balsa_cluster")


@pytest.fixture
def balsa_cluster(request) -> Iterator[Cluster]:
    """A new cluster of three nodes for this test. `@pytest.mark.balsa` passes arguments to `Cluster`."""
    options = {}
    for marker in request.node.iter_markers("balsa"):  # a test's own marker comes first, and wins
        options = {**dict(zip(["nodes"], marker.args)), **marker.kwargs, **options}
    with Cluster(**options) as cluster:
        yield cluster


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    fixtures = (getattr(item, "funcargs", None) or {}) if report.failed else {}
    for name, cluster in fixtures.items():
        for node in cluster.nodes if isinstance(cluster, Cluster) else []:
            with suppress(OSError):  # the cluster may have stopped
                lines = cluster.log(node).splitlines()[-_LOG_LINES:]
                report.sections.append((f"{name}: log of node {node}", "\n".join(lines)))
