"""Builds paths and query strings, and checks their parts."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TypeVar
from urllib.parse import quote, urlencode

T = TypeVar("T")

# Reserved parameter names. A column with such a name needs `[eq]`.
PARAMETERS = "limit cursor wait q order by zone count sum avg min max".split()

encode = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


def checked(value: object, kind: type[T], what: str) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"{what} must be of type {kind.__name__}, got {value!r}")
    return value


def segment(name: str) -> str:
    # An empty segment would address a different resource.
    if not checked(name, str, "a name, id or key"):
        raise ValueError("a name, id or key must not be empty")
    return quote(name, safe="")


def entity_path(entity_type: str, entity_id: str) -> str:
    return f"/v1/entities/{segment(entity_type)}/{segment(entity_id)}"


def query_of(**parameters: object) -> str:
    given = [(name, value) for name, value in parameters.items() if value is not None]
    return f"?{urlencode(given, doseq=True, quote_via=quote)}" if given else ""


def comparisons(where: Mapping[str, object]) -> Iterator[tuple[str, str | list[str] | None]]:
    """Converts a filter to query parameters. The value is None if no row can match."""
    for column, wanted in where.items():
        if wanted is None:
            yield f"{column}[is]", "null"
        elif not (isinstance(wanted, Mapping) and wanted):
            yield f"{column}[eq]" if column in PARAMETERS else column, text_of(column, wanted)
        else:
            for test, value in wanted.items():
                if test == "ne":
                    is_list = isinstance(value, Sequence) and not isinstance(value, (str, bytes))
                    excluded = value if is_list else [value]
                    if None in excluded:
                        yield f"{column}[not]", "null"
                    if others := [text_of(column, one) for one in excluded if one is not None]:
                        yield f"{column}[ne]", others
                elif test != "one_of":
                    yield f"{column}[{test}]", text_of(column, value)
                elif isinstance(value, str) or not isinstance(value, Iterable):
                    raise TypeError(f"{column}: one_of requires a list, not {value!r}")
                else:
                    texts = (text_of(column, one).replace('"', '""') for one in value)
                    yield f"{column}[in]", ",".join(f'"{text}"' for text in texts) or None


def text_of(column: str, value: object) -> str:
    """Accepts a string, number or bool. Anything else would be compared as JSON and never match."""
    if isinstance(value, (str, int, float)):
        return value if isinstance(value, str) else encode(value)
    hint = ': write {"one_of": [...]}' if isinstance(value, (list, tuple, set)) else ""
    raise TypeError(f"{column} cannot be compared with {value!r}{hint}")
