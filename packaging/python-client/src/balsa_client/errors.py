"""The errors that callers see. Each says whether the operation may have happened."""


class ClientError(Exception):
    """An operation failed. The cluster refused it, unless a subclass says otherwise."""

    may_have_happened: bool = False
    """Covers all attempts. If it is false, the operation has had no effect, and never will."""

    status: int | None = None
    """The HTTP status of the refusal."""

    def __str__(self) -> str:
        return super().__str__() + ("; the operation may have happened" if self.may_have_happened else "")


class Unavailable(ClientError):
    """No node completed the operation within the client's timeout."""


class ConditionFailed(ClientError):
    """A condition of a write does not hold."""


class VersionConflict(ConditionFailed):
    """The key's newest record is not the expected one."""

    version: str | None = None
    """The key's current version, or None if it is absent."""


class OffsetConflict(ConditionFailed):
    """The partition does not end at the expected offset."""

    end_offset: int = 0


class Fenced(ConditionFailed):
    """A later holder has raised the fence, or the topic requires a fence that the write lacks."""

    highest_token: int | None = None
    """None if the write lacks the fence."""


class LockHeld(ClientError):
    """Another client still held the lock, or led the election, when the wait ended."""
