"""Splits a history at the failovers that lose commits.

Such a history is not serializable as a whole, because clients saw commits that were then lost. But
each primary has a timeline: what it took over from its predecessor, and what it committed itself.
Each timeline must be strictly serializable. So a loss is atomic, takes with it all that depended on
it, and is invisible to every request that begins after the failover.

The binary logs say only which commands each primary had, and never in which order.
"""

import dataclasses
import math
from collections.abc import Iterator

from serializable.operation import Operation, Step


@dataclasses.dataclass
class Primary:
    """A database server. The last one has no failover, and so only `command_ids`."""

    command_ids: set[str]  # of all events in its log
    lost_ids: set[str] = dataclasses.field(default_factory=set)  # which its successor lacked
    replicated_at: float = math.inf  # its successor had all that was committed before this time
    lost_at: float = math.inf  # until this time, no node could reach its successor
    back_at: float = math.inf  # from this time on, no node could reach it

    def may_have_lost(self, operation: Operation) -> bool:
        """Whether the response may rest on commits that were lost with this server."""
        overlaps = self.replicated_at < operation.ended and operation.began < self.back_at
        return overlaps and (not operation.is_recorded or operation.command_id in self.lost_ids)


def split(
    history: list[Operation], primaries: list[Primary], creations: dict[str, str]
) -> Iterator[list[Operation]]:
    """The timeline of each primary. `creations` has the command id that set up each key."""
    for number, primary in enumerate(primaries):
        earlier = primaries[:number]
        # A key whose entity was lost would seem to have ended.
        void = {
            key
            for key, command_id in creations.items()
            if any(command_id in one.lost_ids for one in earlier)
        }
        timeline = []
        for operation in history:
            if operation.began > primary.lost_at:
                continue
            is_late = operation.ended > primary.lost_at
            if is_late or any(one.may_have_lost(operation) for one in earlier):
                operation = without_response(operation, primary)
            timeline.append(dataclasses.replace(operation, steps=without(operation.steps, void)))
        yield timeline


def without_response(operation: Operation, primary: Primary) -> Operation:
    """The response belongs to another timeline. Some attempt may still have run in this one."""
    may_have_run = operation.command_id is None or operation.command_id in primary.command_ids
    status = "unknown" if may_have_run else "failed"
    return dataclasses.replace(operation, steps=operation.planned, status=status)


def without(steps: list[Step], keys: set[str]) -> list[Step]:
    return [
        ("undone", without(step[1], keys)) if step[0] == "undone" else step
        for step in steps
        if step[0] == "undone" or step[1] not in keys
    ]
