"""TLS, passwords and tokens."""

import pytest
from balsa_client import Client, ClientError, Unavailable
from support import FAILOVER_SECONDS, values, within

pytestmark = pytest.mark.balsa(secure=True)


@pytest.mark.parametrize("kind", ["password", "token"])
def test_a_login_works_for_records_and_locks_and_on_the_next_node(balsa_cluster, connect, kind):
    balsa_cluster.create_topic("orders")
    token = balsa_cluster.run("user", "token").strip()
    login = {"token": lambda: token} if kind == "token" else {"user": "admin", "password": balsa_cluster.password}
    client = connect(ca_file=balsa_cluster.ca_file, **login)
    with client.lock("nightly") as lock, client.follow("orders") as stream:
        client.append("orders", "tea", fence=lock.fence)
        assert next(stream).value == b"tea"
        assert stream.poll(1.5) is None
        balsa_cluster.freeze(1)
        client.append("orders", "mugs", fence=lock.fence)
        assert next(stream).value == b"mugs"
        assert lock.held
    assert values(client.read("orders")) == [b"tea", b"mugs"]


def test_a_wrong_password_is_refused_at_once(balsa_cluster, connect):
    client = connect(ca_file=balsa_cluster.ca_file, user="admin", password="wrong")
    for operation in lambda: client.append("orders", "tea"), lambda: client.read("orders"), lambda: client.lock("a"):
        with within(FAILOVER_SECONDS), pytest.raises(ClientError) as refusal:
            operation()
        assert refusal.value.status in (400, 401)
        assert not refusal.value.may_have_happened


def test_a_certificate_of_an_unknown_ca_is_refused_at_once(balsa_cluster):
    with Client([f"https://{address}" for address in balsa_cluster.nodes.values()]) as client:
        with within(FAILOVER_SECONDS), pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            client.leader("nightly")


def test_credentials_are_never_sent_without_tls_or_as_further_headers(balsa_cluster, connect):
    with pytest.raises(ValueError, match="needs TLS"):
        connect(user="admin", password=balsa_cluster.password)
    with pytest.raises(ValueError, match="printable"):
        connect(ca_file=balsa_cluster.ca_file, token="read from a file\n").leader("nightly")
