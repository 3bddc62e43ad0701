"""Queries, groups and watches of a view or a queryable type."""

import copy
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar, cast

from .find import Page, as_json, log_warnings, with_lists
from .live import NOTHING, Subscription, Watch
from .paths import comparisons, encode, query_of
from .tries import Object, Question
from .wire import Request

if TYPE_CHECKING:
    from .client import BaseClient

T = TypeVar("T")
Response = TypeVar("Response")
Row = TypeVar("Row")
Filter = TypeVar("Filter", bound=Mapping[str, object])

JSON_CONTENT = "Content-Type: application/json\r\n"
PERIOD = re.compile(":(hour|day|week|month|year)$")

#: Returns the path or the body of a page, given a token and a cursor.
Query = Callable[[str | None, str | None], str | Object]


@dataclass(slots=True)
class ViewGroup(Generic[T]):
    """The aggregates of a group of rows. Each part has only the requested columns."""

    by: T
    count: int
    sum: T
    avg: dict[str, float | None]
    min: T
    max: T


class BaseSource:
    """A view, or an entity type as a whole."""

    def __init__(self, client: "BaseClient[Any]", path: str) -> None:
        self._client, self._path = client, path


class BaseQueries(BaseSource, Generic[T, Filter, Row]):
    """Queries that return items of type `T`. `Row` has the columns or fields.

    With `min="$now"`, a read includes every command that was acknowledged before it. `min` also
    takes the tokens of particular commands, separated by commas.
    """

    #: The field of a page that has the items.
    _LIST: ClassVar[str] = "documents"
    #: What `matching` and `select` have added. Either makes all queries use a body.
    _filters: Sequence[object] = ()
    _fields: Sequence[str] | None = None

    def matching(
        self,
        *where: Filter,
        any_of: Sequence[Filter] | None = None,
        none_of: Sequence[Filter] = (),
        match: Mapping[str, object] | None = None,
    ) -> "BaseQueries[T, Filter, Row]":
        """Narrows queries, groups and watches to the items that match all of `where`, at least one
        of `any_of`, none of `none_of`, and `match`, an unchecked filter in MongoDB's syntax."""
        filters = [*self._filters, match or {}, *map(as_json, where)]
        if any_of is not None:
            filters.append({"$or": [as_json(one) for one in any_of]})
        narrowed = copy.copy(self)
        narrowed._filters = filters + [{"$nor": [as_json(one)]} for one in none_of]
        return narrowed

    def select(self, *fields: str) -> "BaseQueries[Any, Filter, Row]":
        """Narrows the rows or states that queries return to these fields."""
        narrowed = copy.copy(self)
        narrowed._fields = fields
        return narrowed

    def query(
        self,
        where: Filter | None = None,
        *,
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Iterator[T]:
        """Yields the items that match `where` and contain the words `q`, in pages of `limit`.

        Pages are fetched as needed, each with its own deadline. `order` looks like
        `"owner,-balance"`.
        """
        parameters: Object = {"q": q, "order": order, "limit": limit}
        return (self._item(one) for one in self._all(self._LIST, where, parameters, min))

    def find(
        self,
        where: Filter | None = None,
        *,
        facets: Sequence[str] = (),
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        cursor: str | None = None,
        offset: int | None = None,
        total: bool = False,
        min: str | None = None,
    ) -> Page[T]:
        """Returns one page of `query`, with the counts of the values of `facets`.

        Without a `cursor`, it skips `offset` matches, up to 10,000. `total` counts all matches.
        """
        parameters: Object = {"facets": facets, "q": q, "order": order, "limit": limit}
        parameters |= {"cursor": cursor, "min": min}
        # Servers before 0.29.0 reject these, even if they are null.
        parameters |= {name: it for name, it in {"offset": offset, "total": total}.items() if it}
        page = self._page(self._LIST, self._body(where, parameters))
        items = [self._item(one) for one in page[self._LIST]]
        warnings = page.get("warnings", [])
        return Page(items, page.get("facets", {}), warnings, page["next"], page.get("total"))

    def groups(
        self,
        where: Filter | None = None,
        *,
        by: str | Sequence[str] = (),
        zone: str | None = None,
        sum: str | Sequence[str] = (),
        avg: str | Sequence[str] = (),
        min_of: str | Sequence[str] = (),
        max_of: str | Sequence[str] = (),
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Iterator[ViewGroup[Row]]:
        """Yields groups of the items that `query` would return.

        Without `by`, all items form one group. `created:day` groups a time by the days of `zone`.
        A group has the start of its day in `created:day`, and also in `created` if that field is
        grouped only once. `order` also accepts an aggregate, such as `-sum.price`.
        """
        requested = columns_of(by=by, sum=sum, avg=avg, min=min_of, max=max_of)
        parameters: Object = {"q": q, "order": order, "limit": limit}
        parameters |= self._aggregates(requested, zone)
        for group in self._all("groups", where, parameters, min):
            yield self._group(group, requested)

    def watch(
        self,
        where: Filter | None = None,
        *,
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Watch[list[T]]:
        """Watches the first page of `query`, which has at most `limit` items."""
        parameters: Object = {"q": q, "order": order, "limit": limit}
        return self._watch(self._LIST, where, parameters, min, self._item)

    def watch_groups(
        self,
        where: Filter | None = None,
        *,
        by: str | Sequence[str] = (),
        zone: str | None = None,
        sum: str | Sequence[str] = (),
        avg: str | Sequence[str] = (),
        min_of: str | Sequence[str] = (),
        max_of: str | Sequence[str] = (),
        q: str | None = None,
        order: str | None = None,
        limit: int | None = None,
        min: str | None = None,
    ) -> Watch[list[ViewGroup[Row]]]:
        """Watches the first page of `groups`, which has at most `limit` groups."""
        requested = columns_of(by=by, sum=sum, avg=avg, min=min_of, max=max_of)
        parameters: Object = {"q": q, "order": order, "limit": limit}
        parameters |= self._aggregates(requested, zone)
        return self._watch("groups", where, parameters, min, lambda it: self._group(it, requested))

    def _aggregates(self, requested: Mapping[str, Sequence[str]], zone: str | None) -> Object:
        spelled = {name: ",".join(map(self._spell, columns)) for name, columns in requested.items()}
        # The server would read it as a filter.
        if zone is not None and ":" not in spelled["by"]:
            raise ValueError("zone requires a period in by")
        return {"count": "true", "zone": zone} | {name: it or None for name, it in spelled.items()}

    def _group(self, group: Object, requested: Mapping[str, Sequence[str]]) -> ViewGroup[Row]:
        parts = {name: group.pop(name, {}) for name in ("sum", "avg", "min", "max")}
        count, parts["by"] = group.pop("count"), group
        # The server keeps the prefix `$.` only where it is necessary.
        for name, part in parts.items():
            for column in requested[name]:
                for key in (self._spell(column), column.removeprefix("$.")):
                    if column not in part and key in part:
                        part[column] = part.pop(key)
        fields = {column: PERIOD.sub("", column) for column in requested["by"]}
        for column, field in fields.items():
            if field != column and list(fields.values()).count(field) == 1:
                group[field] = group[column]
        return ViewGroup(count=count, **parts)

    def _body(self, where: Mapping[str, object] | None, parameters: Object) -> Object:
        """Returns the body of `POST /v1/find`."""
        target = {"type" if self._LIST == "entities" else "view": self._path.rpartition("/")[2]}
        filters = [*self._filters, as_json(where or {})]
        return {**target, "where": {"$and": filters}, "fields": self._fields, **parameters}

    def _query(self, list_name: str, where: Filter | None, parameters: Object) -> Query | None:
        """Returns None if no row can match."""
        filters = with_lists(where or {})
        spelled = {self._spell(name): wanted for name, wanted in filters.items()}
        tests = dict(comparisons(spelled))
        is_narrowed = self._filters or self._fields is not None
        body = self._body(filters, {}) if is_narrowed else None
        if list_name == "entities" and not (tests or body) and parameters["q"] is None:
            # Without a filter or an order, the server would list the ids of a type instead.
            parameters["order"] = parameters["order"] or "entity_id"

        def query(token: str | None, cursor: str | None) -> str | Object:
            # `min` carries both columns and a token. The server distinguishes them.
            least = [one for one in (parameters.get("min"), token) if one is not None]
            given = {**parameters, "min": least or None, "cursor": cursor}
            return body | given if body else self._path + query_of(**tests, **given)

        return None if None in tests.values() else query

    def _page(self, list_name: str, query: str | Object) -> Object:
        if isinstance(query, str):
            request = Request("GET", query)
        else:
            request = Request("POST", "/v1/find", JSON_CONTENT, encode(query).encode())
        question = Question([], lambda body: is_list_of_objects(body.get(list_name)))
        return self._client._tries().ask(request, question)

    def _watch(
        self,
        list_name: str,
        where: Filter | None,
        parameters: Object,
        min: str | None,
        item: Callable[[Object], Response],
    ) -> Watch[list[Response]]:
        query, logged = self._query(list_name, where, parameters), set[str]()

        def pick(body: Object) -> Any:
            log_warnings(body.get("warnings", ()), logged)
            return body[list_name] if is_list_of_objects(body.get(list_name)) else NOTHING

        path = None if query is None else lambda token: query(token, None)
        subscription = Subscription(self._client._cluster, path, min, pick)
        return Watch(subscription, lambda items: [item(one) for one in items])

    def _all(
        self, list_name: str, where: Filter | None, parameters: Object, min: str | None
    ) -> Iterator[Any]:
        query, cursor, logged = self._query(list_name, where, parameters), None, set[str]()
        while query is not None:
            body = self._page(list_name, query(min, cursor))
            log_warnings(body.get("warnings", ()), logged)
            yield from body[list_name]
            cursor = body.get("next")
            if cursor is None:
                return

    def _spell(self, name: str) -> str:
        """Returns the name of a column in a request."""
        return name

    def _item(self, body: Object) -> T:
        return cast(T, body)


def columns_of(**given: str | Sequence[str]) -> dict[str, Sequence[str]]:
    return {name: it.split(",") if isinstance(it, str) else list(it) for name, it in given.items()}


def is_list_of_objects(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(one, dict) for one in value)
