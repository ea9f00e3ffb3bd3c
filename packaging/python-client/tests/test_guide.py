"""The Python blocks of the guide, run as one program, do what it says."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from support import values, wait_for

GUIDE = (Path(__file__).parents[3] / "docs/records-by-key.md").read_text()
PROGRAM = "\n".join(re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL))


@contextmanager
def running(cluster):
    program, count = re.subn(r'Client\(".*"\)', f'Client("{cluster.bootstrap_servers}")', PROGRAM)
    assert count == 1
    with subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def test_the_guide_prints_its_comments_and_numbers_invoices_without_gaps(balsa_cluster, client):
    def invoices():
        return [values(client.read("invoices", partition=shard)) for shard in range(6)]

    for arguments in re.findall(r"\$ balsa (topic create .*)", GUIDE):
        balsa_cluster.run(*arguments.split())
    with running(balsa_cluster) as first:
        for shown in re.findall(r"^print\(.*  # (.*\n)", PROGRAM, re.MULTILINE):
            assert first.stdout.readline() == shown
        wait_for(lambda: all(invoices()))
        token = client.leader("billing.5").token
        with running(balsa_cluster):
            wait_for(lambda: (leader := client.leader("billing.5")) and leader.token > token)
            before = len(invoices()[5])
            wait_for(lambda: len(invoices()[5]) > before)
    for shard in invoices():
        assert shard == [f"invoice {number + 1}".encode() for number in range(len(shard))]
