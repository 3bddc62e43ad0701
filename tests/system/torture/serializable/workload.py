"""Sends transactions, bundles, commands and reads, and records what each of them saw."""

import asyncio
import collections
import dataclasses
import itertools
import json
from collections.abc import Awaitable, Callable
from typing import Any

from client import Client
from serializable.cluster import ListCluster
from serializable.keys import KINDS, LISTS, Action, Group, Key
from serializable.operation import ENDED, Operation

# After this many uses, a unique value may change, a list may be deleted, and a key is replaced.
USES_BEFORE_CLAIM, USES_BEFORE_END, USES_MAX = 12, 30, 60


@dataclasses.dataclass
class Response:
    status: int  # 0 if the cluster did not recover in time
    body: dict[str, Any]
    is_retry: bool  # if so, an error says nothing about the earlier attempts

    @property
    def code(self) -> str | None:
        return self.body.get("code")


class Workload:
    """What the clients share."""

    def __init__(self, cluster: ListCluster) -> None:
        self.cluster, self.history = cluster, cluster.history
        self.numbers = itertools.count(1)
        self.operations: list[Operation] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.active: list[Key] = []
        self.deleted: list[Key] = []  # no longer active, so their entities can be created again
        self.newest: dict[str, Key] = {}  # by path

    def reusable(self) -> Key | None:
        """A failover could lose the deletion, and the old list would pass for the new one."""
        for key in [] if self.cluster.has_failovers else self.deleted:
            if key.has_ended and not key.users and not key.is_in_doubt:
                self.deleted.remove(key)
                self.counts["recreated entity"] += 1
                return key
        return None


class Session:
    """A client that runs one operation at a time."""

    def __init__(self, workload: Workload, me: Client) -> None:
        self.workload, self.me, self.random = workload, me, me.random
        self.used: list[Key] = []  # by the current operation
        self.has_retried = False

    async def send(
        self, method: str, path: str, body: Any = None, command_id: str | None = None
    ) -> Response:
        """Retries until the response is definite. Attempts are abandoned early at first, so that
        they race with their retries, and later with more patience, for a busy machine."""
        me, headers = self.me, [("Idempotency-Key", command_id)] if command_id else []
        for attempt in itertools.count():
            timeout = 40 if method == "DELETE" else 3 + attempt
            status, text, _ = await me.request(me.any_node(), method, path, body, headers, timeout)
            if status not in (0, 503, 504):
                return Response(status, json.loads(text), attempt > 0)
            self.has_retried = True
            if me.cluster.is_overdue:
                break
            await asyncio.sleep(0.05)
        return Response(0, {}, True)

    def unexpected(self, what: str, response: Response) -> None:
        self.me.history.problem("unexpected" if response.status else "stuck", f"{what}: {response}")

    async def record(self, work: Callable[..., Awaitable[Operation]], *arguments: Any) -> None:
        workload, began = self.workload, self.me.history.now()
        self.used, self.has_retried = [], False
        operation = await work(*arguments)
        operation.began, operation.ended = began, self.me.history.now()
        workload.operations.append(operation)
        workload.counts[operation.name] += 1
        is_ok = operation.status == "ok"
        ended = {step[1] for step in operation.steps if step[0] == "last" and is_ok}
        for key in self.used:
            key.users -= 1
            key.has_ended |= key.name in ended
            key.is_in_doubt |= self.has_retried or not is_ok
        for key in self.used:
            if key.uses > USES_MAX and not key.is_permanent:
                key.is_permanent = True  # so that nobody else replaces it
                new = await self.new_key(key.kind)
                workload.active[workload.active.index(key)] = new
                if key.kind == "mortal":
                    workload.deleted.append(key)

    # Keys

    async def new_key(self, kind: str) -> Key:
        name = f"k{next(self.workload.numbers)}"
        if kind not in LISTS:
            key = Key(kind, name, "tag", name)
        elif kind == "late" and (old := self.workload.reusable()):
            key = Key(kind, name, old.entity_type, old.entity_id)
        else:
            large = "x" if self.random.random() < 0.2 else ""
            key = Key(kind, name, self.random.choice(["red", "blue"]), name + large)
        if kind in ("mortal", "held"):
            command, request = ("add", {}) if kind == "mortal" else ("claim", {"value": name})
            self.me.history.creations.append([name, name])
            response = await self.send("POST", f"{key.path}/{command}", request, name)
            if response.status != 200:
                self.unexpected(f"the creation of {name}", response)
        self.workload.newest[key.path] = key
        return key

    def use(self, key: Key) -> Key:
        key.users += 1
        self.used.append(key)
        return key

    def pick(self, kinds: tuple[str, ...] = KINDS, excluded: Key | None = None) -> Key:
        keys = [key for key in self.workload.active if key.kind in kinds and key is not excluded]
        key = self.random.choice(keys)
        key.uses += 1
        return self.use(key)

    def action(self, command: str, key: Key) -> Action:
        return Action(command, key, next(self.workload.numbers))

    def write(self, key: Key) -> Action:
        if key.kind == "late":
            return self.action("add", key)
        may_end = key.uses > USES_BEFORE_END and not key.is_permanent
        return self.action("end" if may_end and self.random.random() < 0.3 else "push", key)

    def read(self, key: Key) -> Action:
        return self.action(self.random.choice(["read", "read", "get"]), key)

    def group(self, actions: list[Action | Group], is_undone: bool) -> Group:
        return Group(actions, is_undone, f"n{self.random.randrange(50)}")

    def plan(self, root: Key | None, is_nested: bool = False) -> Action | Group:
        """A step of a transaction that writes."""
        chance = self.random.random
        if not is_nested and chance() < 0.25:
            inner = [self.plan(root, True) for _ in range(self.random.randint(1, 3))]
            return self.group(inner, chance() < 0.67)
        key = self.pick(KINDS, root)
        if key.kind in LISTS:
            return self.read(key) if chance() < 0.6 else self.write(key)
        if key.uses > USES_BEFORE_CLAIM and chance() < 0.3:
            return self.action("claim" if key.kind == "free" else "drop", key)
        # A claim that is rolled back reads the unique value. Transactions nest only once.
        return self.plan(root, True) if is_nested else self.group([self.action("claim", key)], True)

    # Operations

    async def read_only_transaction(self) -> Operation:
        reads = [self.read(self.pick(LISTS)) for _ in range(self.random.randint(2, 4))]
        group, name = self.group(reads, False), "read-only transaction"
        response = await self.send("POST", "/v1/entities/desk/front/look", group.body())
        if response.status == 200:
            return Operation(group.steps(response.body["response"]), name=name)
        self.unexpected(name, response)
        return Operation([], "failed", name=name)

    async def transaction(self) -> Operation:
        root = self.pick(("late",)) if self.random.random() < 0.3 else None
        actions = [self.plan(root) for _ in range(self.random.randint(2, 4))]
        if root:
            actions.insert(self.random.randrange(len(actions)), self.action("own", root))
        group = self.group(actions, self.random.random() < 0.15)
        path = root.path if root else f"/v1/entities/desk/d{self.random.randrange(200)}"
        name = "rejected transaction" if group.is_undone else "transaction"
        operation = pending(name, f"c{next(self.workload.numbers)}", group.steps())
        request = ("POST", f"{path}/run", group.body(), operation.command_id)
        response = await self.send(*request)
        rejection = response.body.get("rejection", {})
        if response.status != 200 and rejection.get("code") != "undone":
            self.unexpected(name, response)
            return operation
        if self.random.random() < 0.05:
            again = await self.send(*request)
            self.workload.counts["replay"] += 1
            fields = ("response", "rejection", "version")
            operation.is_replay_different = any(
                again.body.get(field) != response.body.get(field) for field in fields
            )
        results = rejection["details"] if rejection else response.body["response"]
        return finished(operation, group.steps(results), is_recorded=True)

    async def bundle(self) -> Operation:
        """Its conditions pass what they read to its last command, which returns it."""
        keys = [self.pick(LISTS) for _ in range(self.random.randint(2, 4))]
        is_read_only, actions = self.random.random() < 0.25, []
        for index, key in enumerate(keys, 1):
            is_read = is_read_only or (index < len(keys) and self.random.random() < 0.5)
            write = "add" if key.kind == "late" else "push"
            actions.append(self.action("get" if is_read else write, key))
        commands = [bundle_line(action) for action in actions]
        conditions = [] if is_read_only else [i for i, one in enumerate(actions) if one.is_read]
        if conditions:
            commands[-1]["request"]["conditions"] = {}
            commands[-1]["from"] = {f"/conditions/{index}": [index, ""] for index in conditions}
        group = Group(actions, False, "")
        operation = pending("bundle", commands[-1].get("command_id"), group.steps())
        response = await self.send("POST", "/v1/bundles", {"commands": commands})
        if response.status == 200:
            results = [result.get("response") for result in response.body["results"]]
            for index in conditions:
                results[index] = results[-1]["conditions"][str(index)]
            if conditions:
                results[-1] = results[-1]["before"]
            return finished(operation, group.steps(results), is_recorded=not is_read_only)
        cause = response.body.get("problem", response.body).get("code")
        if cause not in ("entity-not-found", "erased"):
            self.unexpected("bundle", response)
        elif not response.is_retry and cause == "erased":
            operation.status = "failed"
        elif not response.is_retry:
            operation.name = "rejected bundle"
            return finished(operation, actions[response.body["index"]].steps(None))
        return operation

    async def single(self) -> Operation:
        key = self.pick()
        if key.kind not in LISTS:
            return await self.observe(key)
        return await self.perform(self.random.choice([self.read, self.write])(key))

    async def observe(self, key: Key) -> Operation:
        """Reads a key without counting that as a use."""
        self.use(key)
        if key.kind in LISTS:
            return await self.perform(self.action("read", key))
        response = await self.send("GET", f"/v1/entities/tag?unique.name={key.name}")
        if response.status != 200:
            self.unexpected("lookup", response)
            return Operation([], "failed", name="lookup")
        has_ended = bool(response.body["entities"]) == (key.kind == "free")
        steps = [("read", key.name, ENDED if has_ended else [])]
        return Operation(steps, name="lookup", is_single_read=True)

    async def perform(self, action: Action) -> Operation:
        command_id = None if action.is_read else f"c{action.value}"
        operation = pending("read" if action.is_read else "command", command_id, action.steps())
        if action.command == "read":
            response = await self.send("GET", action.key.path)
        else:
            path = f"{action.key.path}/{action.command}"
            response = await self.send("POST", path, {"value": action.value}, command_id)
        if response.status == 200:
            body = response.body
            result = body["state"]["list"] if action.command == "read" else body["response"]
        elif response.code == "erased" and response.is_retry:
            return operation  # the erasure has removed the response of any earlier attempt
        elif response.code in ("entity-not-found", "erased"):
            result = None
        else:
            self.unexpected(operation.name, response)
            return operation
        is_recorded = result is not None and not action.is_read
        operation.is_single_read = not is_recorded
        return finished(operation, action.steps(result), is_recorded)

    async def erase(self, key: Key) -> Operation:
        """The outcome counts as unknown, because a failover can undo it or cause it to be redone,
        and because it takes effect too long before its response for that time to matter."""
        response = await self.send("DELETE", self.use(key).path)
        is_lost = response.code == "entity-not-found" and self.me.cluster.has_failovers
        if response.status != 200 and not is_lost:
            self.unexpected("erasure", response)
        return pending("erasure", None, self.action("erase", key).steps())


def pending(name: str, command_id: str | None, writes: list[Any]) -> Operation:
    return Operation(writes, "unknown", name=name, command_id=command_id, planned=writes)


def finished(operation: Operation, steps: list[Any], is_recorded: bool = False) -> Operation:
    return dataclasses.replace(operation, status="ok", steps=steps, is_recorded=is_recorded)


def bundle_line(action: Action) -> dict[str, Any]:
    key = action.key
    line = {"entity_type": key.entity_type, "entity_id": key.entity_id, "command": action.command}
    if action.is_read:
        return line
    return {**line, "command_id": f"c{action.value}", "request": {"value": action.value}}
