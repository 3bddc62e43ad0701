"""Builds the dependency graph of a history from the lists that its operations saw.

The longest list of a key is the order of its writes. Nothing that quokka says about order, such as
versions, tokens or the feed, is used.
"""

import collections
import copy
from typing import Any

from serializable import cycles
from serializable.operation import ENDED, Anomaly, Operation, Step

Writes = dict[str, list[tuple[str, Any]]]  # by key: the kind and the value of each write


class Graph:
    """`anomalies` is empty if the history is strictly serializable.

    With `has_two_phase_commit`, a single read may see a commit on one key before another. It must
    still see every write that was acknowledged before it began.
    """

    def __init__(self, history: list[Operation], has_two_phase_commit: bool = False) -> None:
        self.history, self.has_two_phase_commit = history, has_two_phase_commit
        self.anomalies: list[Anomaly] = []
        self.edges: cycles.Edges = {}
        self.writer: dict[tuple[str, Any], int] = {}  # by key and value
        self.last_writes: dict[str, list[Any]] = collections.defaultdict(list)
        self.order: dict[str, list[Any]] = collections.defaultdict(list)
        self.reads: list[tuple[int, str, Any]] = []
        for index, operation in enumerate(history):
            self.add_operation(index, operation)
        self.order_last_writes()
        self.link_writes()
        for read in self.reads:
            self.link_read(*read)
        self.link_times()
        for name, members in cycles.find(self.edges):
            self.anomalies.append((name, [self.describe(index) for index in members]))

    def count(self, kind: str) -> int:
        return sum(kind in kinds for edges in self.edges.values() for kinds in edges.values())

    def describe(self, index: int) -> str:
        one = self.history[index]
        return f"{one.name} {one.command_id} from {one.began:.3f} to {one.ended:.3f} s: {one.steps}"

    def link(self, source: int | None, target: int | None, kind: str) -> None:
        if source is not None and target is not None and source != target:
            self.edges.setdefault(source, {}).setdefault(target, set()).add(kind)

    def add_operation(self, index: int, operation: Operation) -> None:
        writes: Writes = {}
        observed: dict[str, Any] = {}
        self.replay(operation.steps, writes, observed)
        for key, own in writes.items() if operation.status != "failed" else ():
            for kind, value in own:
                self.writer[key, value] = index
                if kind == "last":
                    self.last_writes[key].append(value)
        for key, values in observed.items():
            self.reads.append((index, key, values))
            if values != ENDED:
                own = writes.get(key, []) if operation.status == "ok" else []
                after = values + [value for kind, value in own if kind == "write"]
                self.order[key] = max(self.order[key], after, key=len)

    def replay(self, steps: list[Step], writes: Writes, observed: dict[str, Any]) -> None:
        """Collects the writes that were kept, and what was read apart from the own writes."""
        for step in steps:
            if step[0] == "undone":
                self.replay(step[1], copy.deepcopy(writes), observed)
                continue
            kind, key, value = step
            if kind != "read":
                writes.setdefault(key, []).append((kind, value))
                continue
            if own := writes.get(key):
                has_ended = own[-1][0] == "last"
                expected = ENDED if has_ended else [written for _, written in own]
                if (value if has_ended else value[-len(own) :]) != expected:
                    self.anomalies.append(("internal", f"{key} is {value} after {own}"))
                if has_ended or value == ENDED:
                    continue
                value = value[: -len(own)]
            if observed.setdefault(key, value) != value:
                self.anomalies.append(("non-repeatable-read", f"{key}: {observed[key]}, {value}"))

    def is_acknowledged(self, key: str, value: Any) -> bool:
        return self.history[self.writer[key, value]].status == "ok"

    def order_last_writes(self) -> None:
        """Appends the write that ended each key, if it is known which one did."""
        ended = {key for _, key, values in self.reads if values == ENDED}
        for key, candidates in self.last_writes.items():
            certain = [value for value in candidates if self.is_acknowledged(key, value)]
            if len(certain) > 1:
                self.anomalies.append(("ended-twice", f"{key} by {certain}"))
            if certain or (len(candidates) == 1 and key in ended):
                self.order[key].append((certain or candidates)[0])

    def link_writes(self) -> None:
        for key, values in self.order.items():
            if len(set(values)) < len(values):
                self.anomalies.append(("applied-twice", f"{key} is {values}"))
            self.report_unwritten(key, values)
            for value, later in zip(values, values[1:]):
                self.link(self.writer.get((key, value)), self.writer.get((key, later)), "ww")
        for (key, value), index in self.writer.items():
            if self.is_acknowledged(key, value) and value not in self.order[key]:
                self.anomalies.append(("lost-write", f"{key}: {self.describe(index)}"))

    def report_unwritten(self, key: str, values: list[Any]) -> bool:
        unwritten = [value for value in values if (key, value) not in self.writer]
        if unwritten:
            self.anomalies.append(("G1a", f"{key} has {unwritten}, which nobody committed"))
        return bool(unwritten)

    def link_read(self, index: int, key: str, values: Any) -> None:
        order = self.order[key]
        if values == ENDED:
            if key not in self.last_writes:
                self.anomalies.append(("G1a", f"nobody ended {key}: {self.describe(index)}"))
            elif order and order[-1] in self.last_writes[key]:
                self.link(self.writer[key, order[-1]], index, "wr")
            return
        if values != order[: len(values)]:
            if not self.report_unwritten(key, values):
                self.anomalies.append(("incompatible-order", f"{key} is {values} and {order}"))
            return
        previous = self.writer.get((key, values[-1])) if values else None
        later = [self.writer.get((key, value)) for value in order[len(values) :]]
        if later and previous is not None and previous == later[0] != index:
            self.anomalies.append(("G1b", f"{key} is {values}: {self.describe(index)}"))
        self.link(previous, index, "wr")
        self.link(index, later[0] if later else None, "rw")
        reader = self.history[index]
        if not self.is_in_real_time(reader):
            missed = [self.history[writer] for writer in later if writer is not None]
            if any(one.status == "ok" and one.ended < reader.began for one in missed):
                self.anomalies.append(("stale-read", self.describe(index)))

    def is_in_real_time(self, operation: Operation) -> bool:
        return not (self.has_two_phase_commit and operation.is_single_read)

    def link_times(self) -> None:
        """Real time is a chain of moments, which needs far fewer edges than all pairs would."""
        moments = []
        for index, operation in enumerate(self.history):
            if self.is_in_real_time(operation):
                moments.append((operation.began, False, index))
                if operation.status != "unknown":
                    moments.append((operation.ended, True, index))
        for number, (_, is_end, index) in enumerate(sorted(moments), 1):
            self.link(-number, -number - 1, "time")
            self.link(*((index, -number) if is_end else (-number, index)), "time")
