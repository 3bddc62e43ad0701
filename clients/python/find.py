"""The filters and results of `find`, and the warnings of queries."""

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypedDict, TypeVar

T = TypeVar("T")

OPERATORS = {"gt": "$gt", "gte": "$gte", "lt": "$lt", "lte": "$lte", "one_of": "$in", "ne": "$nin"}


class QueryWarning(TypedDict):
    """Why a result may not be what the query meant."""

    code: str
    field: str | None
    message: str


class FacetValue(TypedDict):
    """A value of a field, and the number of matches that have it."""

    value: Any
    count: int


@dataclass(slots=True)
class Page(Generic[T]):
    """One page of results."""

    items: list[T]
    #: The most frequent values among all matches, by field.
    facets: dict[str, list[FacetValue]]
    warnings: list[QueryWarning]
    #: Pass it as `cursor` for the next page. It is None after the last.
    next: str | None
    #: The number of all matches, if it was requested.
    total: int | None = None


def with_lists(where: Mapping[str, object]) -> dict[str, object]:
    """Copies a filter with its iterable operands as lists, which can be read more than once."""

    def operand(value: object) -> object:
        if isinstance(value, Iterable) and not isinstance(value, (str, bytes, Mapping)):
            return list(value)
        return value

    return {
        column: {test: operand(value) for test, value in wanted.items()}
        if isinstance(wanted, Mapping)
        else wanted
        for column, wanted in where.items()
    }


def as_json(where: Mapping[str, object]) -> dict[str, object]:
    """Converts a filter to the syntax of MongoDB."""

    def operator(column: str, test: str, value: object) -> tuple[str, object]:
        if test not in OPERATORS:
            raise ValueError(f"{column}: find, matching and select cannot use {test!r}")
        return OPERATORS[test], [value] if test == "ne" and not isinstance(value, list) else value

    return {
        column: dict(operator(column, *one) for one in wanted.items())
        if isinstance(wanted, Mapping)
        else wanted
        for column, wanted in with_lists(where).items()
    }


def log_warnings(warnings: Sequence[QueryWarning], logged: set[str]) -> None:
    """Logs those that are not in `logged` yet."""
    for message in (warning["message"] for warning in warnings):
        if message not in logged:
            logging.getLogger("quokka").warning(message)
        logged.add(message)
