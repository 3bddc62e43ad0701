"""The ways in which a call fails. Each says whether its commands happened."""

from dataclasses import asdict, dataclass, fields
from typing import Any


@dataclass(eq=False)
class QuokkaError(Exception):
    """Any of the four. It can be pickled, and stored as JSON."""

    message: str
    #: As they were sent, with their ids: one, all of a bundle, or none where it was a read.
    commands: list[dict[str, Any]]

    @property
    def command(self) -> dict[str, Any]:
        """The only command, ready for `send`."""
        if len(self.commands) != 1:
            # Whoever sent one command of a bundle again would break it up.
            raise AttributeError(f"this error holds {len(self.commands)} commands: use .commands")
        return self.commands[0]

    def as_json(self) -> dict[str, Any]:
        """All of it for `json.dumps`, with the name of its class as `error`."""
        return {"error": type(self).__name__, **asdict(self)}

    def __str__(self) -> str:
        return self.message

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), tuple(getattr(self, field.name) for field in fields(self)), vars(self)


@dataclass(eq=False)
class Rejected(QuokkaError):
    """A rule of yours said no."""

    code: str
    details: Any
    #: Which command of a bundle, counted from 0.
    index: int | None = None

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


@dataclass(eq=False)
class Refused(QuokkaError):
    """It did not happen, and asking again changes nothing."""

    status: int
    #: None where the answer was not quokka's.
    code: str | None
    #: All that the server said.
    problem: dict[str, Any]
    #: Of `bundle-rejected`: which command, counted from 0, and why, such as `entity-not-found`.
    index: int | None = None
    inner_code: str | None = None


class Unavailable(QuokkaError):
    """It did not happen. It may be sent again later."""


class Unknown(QuokkaError):
    """It may have happened. Send the same again later, with the same id."""
