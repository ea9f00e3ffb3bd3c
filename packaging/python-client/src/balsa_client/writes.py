"""Makes each write take effect at most once, however often it is sent.

A write has a session and a sequence number, by which the partition recognises its retries. A session has one write in
flight, so concurrent threads each take their own.
"""

import uuid
from dataclasses import dataclass, field, replace

from .clock import now
from .connection import Request
from .errors import ClientError, ConditionFailed, Fenced
from .nodes import Json, Node, Nodes
from .pool import Pool
from .records import Receipt, topic_path


@dataclass
class _Session:
    name: str = field(default_factory=lambda: str(uuid.uuid4()))
    sequence: int = 0

    def number(self, request: Request) -> Request:
        self.sequence += 1
        identity = {"Balsa-Session": self.name, "Balsa-Sequence": str(self.sequence)}
        return replace(request, headers={**request.headers, **identity})


class Writer:
    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._sessions: Pool[_Session] = Pool()
        self._routing: dict[str, Json] = {}

    def append(self, topic: str, request: Request) -> Receipt:
        """Names how to choose the partition, so that a retry goes to the same one even if the topic has changed."""
        deadline = now() + self._nodes.timeout
        if request.query.get("partition") is not None:
            return self.write(topic, request, deadline)
        routing = self._routing.get(topic) or self._ask_routing(topic)
        try:
            return self.write(topic, replace(request, query={**request.query, **routing}), deadline)
        except ClientError as error:
            # The topic may have been indexed since the last append, or recreated with fewer partitions.
            if isinstance(error, ConditionFailed) or error.may_have_happened or now() >= deadline:
                raise
            if (current := self._ask_routing(topic)) == routing:
                raise
        return self.write(topic, replace(request, query={**request.query, **current}), deadline)

    def _ask_routing(self, topic: str) -> Json:
        return self._keep_routing(topic, self._nodes.call(Request("GET", topic_path(topic))))

    def _keep_routing(self, topic: str, body: Json) -> Json:
        routing = self._routing[topic] = {name: body[name] for name in ("partitions", "partitioner")}
        return routing

    def write(self, topic: str, request: Request, deadline: float) -> Receipt:
        """All records of the request must belong to one partition."""
        session = self._sessions.take() or _Session()
        try:
            while (body := self._send(session.number(request), deadline)) is None:
                pass
        finally:
            self._sessions.put(session)
        self._keep_routing(topic, body)
        first = body["records"][0]
        return Receipt(first["partition"], first["offset"], body.get("version"))

    def _send(self, request: Request, deadline: float) -> Json | None:
        """None if this is the retry of a refused request, which may succeed under a new sequence number."""

        def attempt(node: Node, deadline: float) -> Json | None:
            response = node.exchange(request, deadline)
            return None if response.body.get("condition") == "earlier" else response.checked().body

        return self._nodes.retry(attempt, writes=True, settles=_is_logged, deadline=deadline)


def _is_logged(refusal: ClientError) -> bool:
    """A refusal in the log uses up the sequence number, so no attempt has succeeded, and no delayed one can."""
    lacks_fence = isinstance(refusal, Fenced) and refusal.highest_token is None
    return isinstance(refusal, ConditionFailed) and not lacks_fence
