"""What a client observed, in the terms of the checker.

A key is a list that only grows, until a last write ends it. A step is one of these:

- `("read", key, values)`, where `values` is a list or ENDED;
- `("write", key, value)`, which appends a value that no other step writes;
- `("last", key, value)`: a deletion, an erasure, or the claim or release of a unique value;
- `("undone", steps)`, whose writes were rolled back, but whose reads count.
"""

import dataclasses
import math
from collections.abc import Sequence
from typing import Any, Literal

ENDED = "ended"

Step = Sequence[Any]
Anomaly = tuple[str, Any]  # the rule, and the evidence


@dataclasses.dataclass
class Operation:
    """A request with all its retries."""

    steps: list[Step]
    status: Literal["ok", "failed", "unknown"] = "ok"
    began: float = 0
    ended: float = math.inf
    name: str = ""
    command_id: str | None = None  # of one of its events, if it can have any
    is_recorded: bool = False  # whether the response says that it has events
    # The writes that it may perform, for when its response does not count.
    planned: list[Step] = dataclasses.field(default_factory=list)
    is_single_read: bool = False  # of one key, outside any transaction or bundle
    is_replay_different: bool = False  # whether it was sent again, and got another response
