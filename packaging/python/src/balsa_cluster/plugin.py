"""The pytest plugin: the fixture `balsa_cluster`, its marker, and the faults and logs in the report of a failed test.

pytest loads it in every run, so it must work with old versions too. pytest 6 has no `stash`.
"""

import tempfile
from collections.abc import Iterator
from contextlib import suppress

import pytest

from . import Cluster

_LOG_LINES = 15


def pytest_addoption(parser):
    parser.addoption("--balsa-keep", action="store_true", help="keep the data and logs of a failed test's cluster")
    parser.addoption("--balsa-seed", type=int, help="the seed of random faults, for all tests that have some")


def pytest_configure(config):
    options = "nodes=3, secure=False, zones=None, timeout=60, faults=False, seed=None, spread_leaders=False, keep=False"
    config.addinivalue_line("markers", f"balsa({options}): configures balsa_cluster")


@pytest.fixture
def balsa_cluster(request) -> Iterator[Cluster]:
    """A new cluster of three nodes for this test. `@pytest.mark.balsa` passes arguments to `Cluster`."""
    options = {}
    for marker in request.node.iter_markers("balsa"):  # a test's own marker comes first, and wins
        options = {**dict(zip(["nodes"], marker.args)), **marker.kwargs, **options}
    request.node._balsa_keeps = options.pop("keep", False) or request.config.getoption("--balsa-keep")
    if options.get("faults") and (seed := request.config.getoption("--balsa-seed")) is not None:
        options["seed"] = seed
    with Cluster(**options) as cluster:
        yield cluster
        if directory := getattr(request.node, "_balsa_kept_in", None):
            cluster.save(directory)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    fixtures = (getattr(item, "funcargs", None) or {}) if report.failed else {}
    for name, cluster in fixtures.items():
        if not isinstance(cluster, Cluster):
            continue
        for node in cluster.nodes:
            with suppress(OSError):  # the cluster may have stopped
                lines = cluster.log(node).splitlines()[-_LOG_LINES:]
                report.sections.append((f"{name}: log of node {node}", "\n".join(lines)))
        lines = [f"{seconds:7.2f} s  {text}" for seconds, text in cluster.faults]
        if cluster.seed is not None:
            lines.append(f"--balsa-seed={cluster.seed} repeats the random faults in this order.")
        if lines:
            report.sections.append((f"{name}: faults", "\n".join(lines)))
        keeps = getattr(item, "_balsa_keeps", False)
        if name == "balsa_cluster" and report.when != "teardown" and keeps and cluster.dir.exists():
            item._balsa_kept_in = directory = tempfile.mkdtemp(prefix="balsa-kept-")
            report.sections.append((f"{name}: data", f"To start it again: balsa up --dir {directory}"))
