"""The bank's rules, which hold for what any reader of committed records gets from the ledger."""

import collections
import random

ACCOUNTS = 12


def transfer(teller, order):
    """Pairs of an account, which is a partition, and an amount. The amounts add up to zero."""
    chance = random.Random(f"{teller} {order}")
    payer, *payees = chance.sample(range(ACCOUNTS), chance.randint(2, 5))
    credits = [(payee, chance.randint(1, 100)) for payee in payees]
    return [(payer, -sum(amount for _, amount in credits)), *credits]


def audit(reader, entries, acknowledged, offsets):
    """`acknowledged` are attempts, and `offsets` the committed offset of each teller. Returns the number of transfers."""
    attempts, orders = collections.defaultdict(list), collections.defaultdict(list)
    for entry in entries:
        assert not entry["aborts"], f"{reader} got an aborted entry: {entry}"
        attempts[entry["attempt"]].append(entry)
    for parts in attempts.values():
        teller, order = parts[0]["teller"], parts[0]["order"]
        got = sorted((part["account"], part["amount"]) for part in parts)
        assert got == sorted(transfer(teller, order)), f"{reader} got {parts} for the transfer {transfer(teller, order)}"
        orders[teller].append(order)
    lost = acknowledged - attempts.keys()
    assert not lost, f"{reader} lacks acknowledged transfers: {lost}"
    for teller in orders.keys() | offsets.keys():
        done, due = collections.Counter(orders[teller]), collections.Counter(range(offsets.get(teller, 0)))
        assert done == due, f"{reader}, teller {teller}: surplus orders {list(done - due)}, missing orders {list(due - done)}"
    return len(attempts)
