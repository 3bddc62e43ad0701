"""Formats the replies of scenarios as the real server would."""

import json
import re
from functools import cache
from http import HTTPStatus
from typing import Any

from . import REPOSITORY

# Small, so that chunks end within lines, numbers and characters.
CHUNK_BYTES = 23
LAST_CHUNK = b"0\r\n\r\n"


@cache
def statuses() -> dict[str, int]:
    """The status of each code, from the headings that the server's own tests keep complete."""
    parts = re.split(r"^## (\d{3}) ", (REPOSITORY / "docs/reference/errors.md").read_text(), flags=re.M)
    return {
        code: int(status)
        for status, section in zip(parts[1::2], parts[2::2], strict=True)
        for code in re.findall(r"^### (\S+)$", section, re.M)
    }


def problem(given: dict[str, Any]) -> dict[str, Any]:
    """Builds a full problem from its code and its specific fields."""
    code = given["code"]
    status = statuses()[code]
    words = code.replace("-", " ")
    detail = given.get("rejection", {}).get("message", words)
    whole = {"type": f"/problems/{code}", "title": words.capitalize(), "status": status}
    whole |= {"code": code, "detail": detail, **given}
    if "problem" in given:
        whole["problem"] = problem(given["problem"])
    if status >= 500:
        whole["request_id"] = "d3k0c5q8r1m7v2b9x4n0"
    return whole


def encoded(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def head(status: int, headers: dict[str, str]) -> bytes:
    lines = [f"HTTP/1.1 {status} {HTTPStatus(status).phrase}"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    return "\r\n".join([*lines, "", ""]).encode()


def answer(reply: dict[str, Any], commands: list[Any]) -> bytes:
    """Returns the bytes of a reply. `commands` are the lines of a bulk request, if any."""
    if "lines" in reply:
        return bulk_answer(reply, commands)
    if "events" in reply:
        headers = {"content-type": "text/event-stream", "transfer-encoding": "chunked"}
        return head(200, headers) + chunked(b": connected\n\n") + events(reply)
    status = reply.get("status", 200)
    if "problem" in reply:
        whole = problem(reply["problem"])
        status, body = whole["status"], encoded(whole)
        headers = {"content-type": "application/problem+json"}
        if status in (429, 503) or whole["code"] == "outcome-unknown":
            headers["retry-after"] = "1"
    elif "text" in reply:
        body, headers = reply["text"].encode(), {"content-type": "text/html"}
    else:
        body, headers = encoded(reply["body"]), {"content-type": "application/json"}
    headers |= {"content-length": str(len(body)), **reply.get("headers", {})}
    if reply.get("fault") in ("cut", "stall"):
        body = body[: len(body) // 2]
    return head(status, headers) + body


def bulk_answer(reply: dict[str, Any], commands: list[Any]) -> bytes:
    """Stops at the first command whose entity has no line in the reply."""
    lines = []
    for number, command in enumerate(commands, start=1):
        line = reply["lines"].get(command.get("entity_id"))
        if line is None:
            break
        whole = {**problem(line), "line": number} if "code" in line else {"status": 200, **line}
        lines.append(encoded(whole) + b"\n")
    body = b"".join(lines)
    if reply.get("fault") in ("cut", "short"):
        body = body[: -len(lines[-1]) // 2]
    written = head(200, {"content-type": "application/x-ndjson", "transfer-encoding": "chunked"})
    return written + chunked(body) + (b"" if reply.get("fault") == "cut" else LAST_CHUNK)


def events(reply: dict[str, Any]) -> bytes:
    """Returns a part of the response to a watch of one path."""
    body = b""
    for event in reply["events"]:
        name = "problem" if "problem" in event else "result"
        data = problem(event["problem"]) if "problem" in event else event
        body += b": still here\n\nid: 0\nevent: %s\ndata: %s\n\n" % (name.encode(), encoded(data))
    if reply.get("fault") == "cut":
        # The last event is valid JSON, but lacks its empty line.
        body = body[:-1]
    return chunked(body) + (b"" if "fault" in reply else LAST_CHUNK)


def chunked(body: bytes) -> bytes:
    chunks = (body[start : start + CHUNK_BYTES] for start in range(0, len(body), CHUNK_BYTES))
    return b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks)
