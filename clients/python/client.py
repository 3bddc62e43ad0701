"""The calls that are the same for all entity types and views."""

import json
import math
import os
import ssl
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, NotRequired, Self, TypedDict, TypeVar, cast, overload
from urllib.parse import quote, urlencode

from .errors import QuokkaError, Refused
from .tries import FIRST_WAIT, Cluster, Object, Question, Tries, header_text
from .wire import Node, Request, trusting

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Name = TypeVar("Name")
Response = TypeVar("Response")
Filter = TypeVar("Filter", bound=Mapping[str, object])

# How long the server holds a request for the feed: less than proxies put up with.
POLL_SECONDS = 25
JSON_CONTENT = "Content-Type: application/json\r\n"
MEMBERS = {"entity_type", "entity_id", "command", "command_id", "request", "if_version", "from"}
# Columns with these names must be told from the parameters of a query.
PARAMETERS = {"limit", "cursor", "wait", "q", "order", "by", "count", "sum", "avg", "min", "max"}

# The default of an id and a version. A None may be a value that got lost, and must not pass for it.
LEFT_OUT: Any = object()

#: For a place in the request, an earlier command of the bundle and a place in its response.
Taking = Mapping[str, tuple[int, str]]

encode = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


class Command(dict[str, Any], Generic[T_co]):
    """A command that is not sent yet, as JSON. It has its id: sent twice, it happens once."""


@dataclass(slots=True)
class Answer(Generic[T_co]):
    """What a command was answered. One that only reads has less; beside writes, nothing."""

    response: T_co
    version: int | None
    #: Its place in the log: the `min` of a view.
    token: str | None
    #: Whether it had happened before this try.
    replayed: bool


@dataclass(slots=True)
class Bundle:
    """What the commands of a bundle were answered, in their order."""

    results: list[Answer[Any]]
    token: str | None


@dataclass(slots=True)
class Snapshot(Generic[T]):
    """An entity as it is."""

    version: int
    state: T


class FeedEvent(TypedDict, Generic[Name, T]):
    """A command that happened, and the state after it."""

    entity_type: Name
    entity_id: str
    version: int
    command: str
    command_id: str
    request: Any
    response: Any
    committed_at: str
    #: None where the entity was deleted.
    state: T | None
    #: `id`, `size` and `index`, where it came in a bundle.
    bundle: NotRequired[dict[str, Any]]
    caller: NotRequired[dict[str, Any]]
    #: The options of each timer and call that it set, and None for each that it cancelled.
    tasks: NotRequired[dict[str, Any]]


@dataclass(slots=True)
class FeedPage(Generic[T]):
    """Events of the feed. Store `next` with what you made of them: it is the next `since`."""

    events: list[T]
    next: str


@dataclass(slots=True)
class ViewGroup(Generic[T]):
    """Figures of documents. Each part has just the columns that were asked for."""

    by: T
    count: int
    sum: T
    avg: dict[str, float | None]
    min: T
    max: T


class Comparison(TypedDict, Generic[T], total=False):
    """What a column is compared with."""

    gt: T
    gte: T
    lt: T
    lte: T
    one_of: Sequence[T]
    prefix: str


class BaseClient(Generic[T]):
    """A client without the names of entity types and views; `T` is an event."""

    #: The entity types and names of the commands that only read.
    _READS: ClassVar[Sequence[tuple[str, str]]] = ()

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        deadline: float = 30.0,
        try_timeout: float = 15.0,
        token: str | Callable[[], str] | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Connects when the first call is made. Threads may share the client.

        `deadline` is for a call with all its tries, `try_timeout` for one of them, in seconds. A
        function as `token` is called before each try. `ca_file` has the authorities to trust, as
        PEM; `tls` takes its place where more is to be set, such as a certificate of the client.
        """
        if not (0 < deadline < math.inf and 0 < try_timeout < math.inf):
            raise ValueError("deadline and try_timeout are seconds, above 0 and finite")
        if ca_file is not None and tls is not None:
            raise ValueError("give ca_file or tls, not both")
        if isinstance(token, str):
            header_text(token, "a token")
        tls = tls if ca_file is None else trusting(ca_file)
        addresses = [addresses] if isinstance(addresses, str) else addresses
        nodes = [Node(address, tls) for address in addresses]
        if not nodes:
            raise ValueError("there must be at least one address")
        self._cluster = Cluster(nodes, token, deadline, try_timeout)

    @overload
    def send(self, command: Command[Response]) -> Answer[Response]: ...
    @overload
    def send(self, command: Mapping[str, Any]) -> Answer[Any]: ...
    def send(self, command: Mapping[str, Any]) -> Answer[Any]:
        """Runs a command, also one that an error held, and gives its whole answer."""
        ready = self._ready(command)
        if "from" in ready:
            raise ValueError("only in a bundle can a command take something from another")
        entity = entity_path(ready["entity_type"], ready["entity_id"])
        headers = JSON_CONTENT
        if "command_id" in ready:
            headers += f"Idempotency-Key: {header_text(ready['command_id'], 'a command id')}\r\n"
        if "if_version" in ready:
            headers += f'If-Match: "{ready["if_version"]:d}"\r\n'
        body = encode(ready["request"]).encode() if "request" in ready else b""
        request = Request("POST", f"{entity}/{segment(ready['command'])}", headers, body)
        return answer_of(self._tries().ask(request, Question([ready], is_command_answer)))

    @overload
    def bulk(
        self, commands: Iterable[Command[Response]]
    ) -> list[Answer[Response] | QuokkaError]: ...
    @overload
    def bulk(self, commands: Iterable[Mapping[str, Any]]) -> list[Answer[Any] | QuokkaError]: ...
    def bulk(self, commands: Iterable[Mapping[str, Any]]) -> list[Answer[Any] | QuokkaError]:
        """Runs commands that stand alone. Each has its answer or its error in the list."""
        lines = []
        for command in commands:
            ready = self._ready(command)
            lines.append((f"{encode(ready)}\n".encode(), Question([ready], is_command_answer)))
        self._tries().ask_in_bulk(lines)
        outcomes = [question.outcome or question.give_up() for _, question in lines]
        return [one if isinstance(one, QuokkaError) else answer_of(one) for one in outcomes]

    def bundle(self, commands: Iterable[Mapping[str, Any]]) -> Bundle:
        """Runs commands that happen together or not at all."""
        ready = [self._ready(command) for command in commands]

        def is_answer(body: Object) -> bool:
            return is_list_of_objects(body.get("results")) and len(body["results"]) == len(ready)

        request = Request("POST", "/v1/bundles", JSON_CONTENT, encode({"commands": ready}).encode())
        body = self._tries().ask(request, Question(ready, is_answer))
        results = [answer_of({**one, "replayed": body["replayed"]}) for one in body["results"]]
        return Bundle(results, body.get("token"))

    def follow(
        self,
        *,
        types: str | Iterable[str] | None = None,
        entity: str | None = None,
        since: str | None = None,
        limit: int | None = None,
    ) -> Iterator[FeedPage[T]]:
        """The feed, for ever: of some types, of one entity (`account/alice`), or of all.

        It starts after the token `since`, at `"now"`, or else at the oldest event. A page has no
        events where only its token has moved on.
        """
        if types is not None and not isinstance(types, str):
            types = ",".join(types)
        if types == "":
            raise ValueError("types is empty: leave it out to follow all")

        def is_page(body: Object) -> bool:
            has_token = isinstance(body.get("next_batch"), str)
            return has_token and is_list_of_objects(body.get("events"))

        while True:
            # "Now" is made a token at once: a long poll that broke off would begin at a later now.
            timeout = None if since == "now" else f"{POLL_SECONDS}s"
            query = query_of(types=types, entity=entity, since=since, limit=limit, timeout=timeout)
            tries = Tries(self._cluster, math.inf, POLL_SECONDS + self._cluster.try_timeout)
            body = tries.ask(Request("GET", f"/v1/feed{query}"), Question([], is_page))
            if body["events"] or body["next_batch"] != since:
                since = body["next_batch"]
                yield FeedPage(body["events"], body["next_batch"])
            else:
                # A node that is stopping answers so without waiting.
                time.sleep(FIRST_WAIT)

    def close(self) -> None:
        """Closes the connections that are idle."""
        for node in self._cluster.nodes:
            node.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def _tries(self) -> Tries:
        return Tries(self._cluster, self._cluster.deadline, self._cluster.try_timeout)

    def _ready(self, command: Mapping[str, Any]) -> Object:
        """A copy as it is sent: with an id, unless it only reads."""
        # A misspelt `command_id` would get a new id each time.
        if not command.keys() <= MEMBERS:
            raise ValueError(f"a command has no member {min(command.keys() - MEMBERS)!r}")
        ready = {name: value for name, value in command.items() if value is not None}
        if (ready["entity_type"], ready["command"]) in self._READS:
            ready.pop("command_id", None)
        elif "command_id" not in ready:
            ready["command_id"] = str(uuid.uuid4())
        return ready

    def _read(self, path: str, is_answer: Callable[[Object], bool]) -> Object:
        return self._tries().ask(Request("GET", path), Question([], is_answer))

    def _find(self, path: str, is_answer: Callable[[Object], bool], absent: str) -> Object | None:
        try:
            return self._read(path, is_answer)
        except Refused as error:
            if (error.status, error.code) == (404, absent):
                return None
            raise


class BaseCommands:
    """Makes the commands of one entity."""

    def __init__(self, client: BaseClient[Any], entity_type: str, entity_id: str) -> None:
        self._client, self._type, self._id = client, entity_type, entity_id

    def _make(
        self, name: str, request: object, id: str, if_version: int, taking: Taking | None
    ) -> Command[Any]:
        command: Object = {"entity_type": self._type, "entity_id": self._id, "command": name}
        if id is not LEFT_OUT:
            command["command_id"] = checked(id, str, "id")
        if if_version is not LEFT_OUT:
            command["if_version"] = checked(if_version, int, "if_version")
        if taking:
            command["from"] = {place: list(source) for place, source in taking.items()}
        return Command(self._client._ready({**command, "request": request}))

    def _check(self, method: str, request: object, id: str) -> None:
        """Where any request will do, no type tells that options stand in its place."""
        if id is LEFT_OUT and isinstance(request, Mapping) and request:
            if request.keys() <= {"id", "if_version"}:
                options = ", ".join(f"{name}=..." for name in request)
                raise TypeError(f"write {method}({options}); where this is the request, add id=")


class BaseEntity(Generic[T]):
    """One entity, which need not exist; `T` is its state."""

    def __init__(self, client: BaseClient[Any], entity_type: str, entity_id: str) -> None:
        self._client, self._type = client, entity_type
        self._id = checked(entity_id, str, f"the id of {entity_type}")

    def get(self) -> Snapshot[T] | None:
        """Its newest state; None where it does not exist."""

        def is_answer(body: Object) -> bool:
            return "version" in body and "state" in body

        body = self._client._find(entity_path(self._type, self._id), is_answer, "entity-not-found")
        return None if body is None else Snapshot(body["version"], body["state"])

    def _run(self, command: Command[Response]) -> Response:
        return self._client.send(command).response


class BaseView(Generic[T, Filter]):
    """A view whose documents are `T`. With a token as `min`, it answers once it is that far."""

    def __init__(self, client: BaseClient[Any], name: str) -> None:
        self._client, self._path = client, f"/v1/views/{segment(name)}"

    def document(self, key: str, *, min: str | None = None) -> T | None:
        """The document of this key; None where there is none."""

        def is_answer(body: Object) -> bool:
            return isinstance(body.get("document"), dict)

        path = f"{self._path}/{segment(key)}{query_of(min=min)}"
        body = self._client._find(path, is_answer, "not-in-view")
        return None if body is None else cast(T, {"key": key, **body["document"]})

    def query(
        self,
        where: Filter | None = None,
        *,
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Iterator[T]:
        """All documents that fit and have the words `q`, read in pages of `limit` as they are used.

        `order` is like `"owner,-balance"`. Each page has a deadline of its own.
        """
        return self._all("documents", where, {"q": q, "order": order, "limit": limit, "min": min})

    def groups(
        self,
        where: Filter | None = None,
        *,
        by: str | Sequence[str] = (),
        sum: str | Sequence[str] = (),
        avg: str | Sequence[str] = (),
        min_of: str | Sequence[str] = (),
        max_of: str | Sequence[str] = (),
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Iterator[ViewGroup[T]]:
        """The groups of what `query` finds; without `by`, one. `order` also takes `-sum.price`."""
        figures = {"sum": sum, "avg": avg, "min": min_of, "max": max_of}
        parameters: Object = {"count": "true", "q": q, "order": order, "limit": limit}
        for name, columns in {"by": by, **figures}.items():
            parameters[name] = (columns if isinstance(columns, str) else ",".join(columns)) or None
        # The server tells a token from columns.
        parameters["min"] = [one for one in (parameters["min"], min) if one is not None] or None
        for group in self._all("groups", where, parameters):
            parts = {name: group.pop(name, {}) for name in figures}
            yield ViewGroup(count=group.pop("count"), by=group, **parts)

    def _all(self, member: str, where: Filter | None, parameters: Object) -> Iterator[Any]:
        def is_page(body: Object) -> bool:
            return is_list_of_objects(body.get(member))

        tests, cursor = dict(comparisons(where or {})), None
        while None not in tests.values():
            query = query_of(**tests, **parameters, cursor=cursor)
            body = self._client._read(self._path + query, is_page)
            yield from body[member]
            cursor = body.get("next")
            if cursor is None:
                return


def is_command_answer(body: Object) -> bool:
    return "response" in body and "version" in body


def is_list_of_objects(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(one, dict) for one in value)


def answer_of(body: Object) -> Answer[Any]:
    replayed = body.get("replayed", False)
    return Answer(body.get("response"), body.get("version"), body.get("token"), replayed)


def checked(value: object, kind: type[T], what: str) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"{what} must be of the type {kind.__name__}, and is {value!r}")
    return value


def segment(name: str) -> str:
    # Without it, the path would be that of something else.
    if not checked(name, str, "a name, id or key"):
        raise ValueError("a name, id or key must not be empty")
    return quote(name, safe="")


def entity_path(entity_type: str, entity_id: str) -> str:
    return f"/v1/entities/{segment(entity_type)}/{segment(entity_id)}"


def query_of(**parameters: object) -> str:
    given = [(name, value) for name, value in parameters.items() if value is not None]
    return f"?{urlencode(given, doseq=True, quote_via=quote)}" if given else ""


def comparisons(where: Mapping[str, object]) -> Iterator[tuple[str, str | None]]:
    """The parameters that say a filter. One that nothing can fit has no value."""
    for column, wanted in where.items():
        if wanted is None:
            yield f"{column}[is]", "null"
        elif not (isinstance(wanted, Mapping) and wanted):
            yield f"{column}[eq]" if column in PARAMETERS else column, text_of(column, wanted)
        else:
            for test, value in wanted.items():
                if test != "one_of":
                    yield f"{column}[{test}]", text_of(column, value)
                elif isinstance(value, str) or not isinstance(value, Iterable):
                    raise TypeError(f"{column}: one_of takes a list, not {value!r}")
                else:
                    texts = (text_of(column, one).replace('"', '""') for one in value)
                    yield f"{column}[in]", ",".join(f'"{text}"' for text in texts) or None


def text_of(column: str, value: object) -> str:
    """Anything but a text, a number or a truth would be compared as its JSON, and find nothing."""
    if isinstance(value, (str, int, float)):
        return value if isinstance(value, str) else encode(value)
    hint = ': write {"one_of": [...]}' if isinstance(value, (list, tuple, set)) else ""
    raise TypeError(f"{column} cannot be compared with {value!r}{hint}")
