"""The keys that clients contend for, and what a result means for each kind of key.

- `late`: an entity that is missing until its first write.
- `mortal`: an entity that exists until it is deleted or erased.
- `free`: a unique value, until an entity claims it.
- `held`: a unique value, until its holder is deleted.
"""

import dataclasses
from typing import Any

from serializable.operation import ENDED, Step

LISTS = ("late", "mortal")
KINDS = (*LISTS, "free", "held")
UNKNOWN = object()  # the result of an action whose request got no usable response


@dataclasses.dataclass(eq=False)
class Key:
    kind: str
    name: str
    entity_type: str
    entity_id: str
    uses: int = 0
    users: int = 0  # the operations in progress
    has_ended: bool = False
    is_in_doubt: bool = False  # whether an abandoned attempt may still reach its entity
    is_permanent: bool = False  # whether clients neither delete nor replace it

    @property
    def path(self) -> str:
        return f"/v1/entities/{self.entity_type}/{self.entity_id}"


@dataclasses.dataclass
class Action:
    """A command or read. `value` is unique, and is what a write appends."""

    command: str
    key: Key
    value: int

    @property
    def is_read(self) -> bool:
        return self.command in ("read", "get")

    def request(self) -> list[Any]:
        """The step for entities/lib/steps.js."""
        if self.command == "claim":
            return ["claim", "tag", f"t{self.value}", self.key.name]
        return [self.command, self.key.entity_type, self.key.entity_id, self.value]

    def steps(self, result: Any = UNKNOWN) -> list[Step]:
        """`result` is the list before the action, or None if the action found no entity or its
        unique value was taken."""
        key = self.key
        if self.command == "claim" and key.kind == "held":  # always rolled back
            values = [] if result is None else ENDED
            return [] if result is UNKNOWN else [("read", key.name, values)]
        if result is None:
            return [("read", key.name, [] if key.kind == "late" else ENDED)]
        steps: list[Step] = [] if result is UNKNOWN else [("read", key.name, result)]
        if not self.is_read:
            kind = "write" if self.command in ("add", "push", "own") else "last"
            steps.append((kind, key.name, self.value))
        return steps


@dataclasses.dataclass
class Group:
    """The actions of a transaction, which may be nested in another."""

    actions: list["Action | Group"]
    is_undone: bool
    desk: str

    def request(self) -> list[Any]:
        return ["undo" if self.is_undone else "nest", self.body()["steps"], self.desk]

    def body(self) -> dict[str, Any]:
        return {"steps": [action.request() for action in self.actions], "undo": self.is_undone}

    def steps(self, results: Any = UNKNOWN) -> list[Step]:
        if results is UNKNOWN:
            results = [UNKNOWN] * len(self.actions)
        pairs = zip(self.actions, results, strict=True)
        steps = [step for action, result in pairs for step in action.steps(result)]
        return [("undone", steps)] if self.is_undone else steps
