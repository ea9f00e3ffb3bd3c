"""Withdraws from an account until it is empty. However many copies run, the balance never goes below zero.

Needs the package balsa-client, and `balsa topic create accounts --index`.
"""

import os
from contextlib import suppress

from balsa_client import Client, VersionConflict

SERVERS = os.getenv("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")

with Client(SERVERS) as client:
    with suppress(VersionConflict):  # Another copy has opened the account.
        client.put("accounts", "ada", "500", if_absent=True)
    withdrawn = 0
    while (account := client.get("accounts", "ada")) and int(account.value) >= 10:
        with suppress(VersionConflict):  # Another copy was faster, so read again.
            client.put("accounts", "ada", str(int(account.value) - 10), if_version=account.version)
            withdrawn += 10
    print(f"withdrew {withdrawn}")
