"""Reads committed row changes from the binary log of a MySQL or MariaDB server."""

import calendar
import collections

Change = collections.namedtuple("Change", "table before after")
# `micros` is the commit time that MySQL records with a GTID. MariaDB records none.
Transaction = collections.namedtuple("Transaction", "micros changes")

FORMAT, XID, TABLE_MAP, GTID = 15, 16, 19, 33
ROWS = {23: "insert", 24: "update", 25: "delete", 30: "insert", 31: "update", 32: "delete"}
HEADER_BYTES = 19
VARCHAR, DATETIME, BLOB, ENUM = 15, 18, 252, 254
INTEGER_BYTES = {1: 1, 2: 2, 3: 4, 8: 8, ENUM: 1}
METADATA_BYTES = {VARCHAR: 2, ENUM: 2, DATETIME: 1, BLOB: 1}


def files(server_directory):
    data = server_directory / "data"
    return [data / name for name in (data / "binlog.index").read_text().split()]


def transactions(paths, tables):
    """The transactions that changed these tables, in commit order."""
    found = []
    for path in paths:
        changes, maps, micros = [], {}, None
        for kind, body in records(path.read_bytes()):
            if kind == GTID:
                changes, micros = [], number(body, 42, 7) & ((1 << 55) - 1)
            elif kind == TABLE_MAP:
                maps[body[:6]] = table_map(body, tables)
            elif kind in ROWS and maps[body[:6]]:
                changes += changed_rows(body, kind, *maps[body[:6]])
            elif kind == XID and changes:
                found.append(Transaction(micros, changes))
                changes = []
    return found


def number(data, at, width):
    return int.from_bytes(data[at : at + width], "little")


def records(data):
    """Type and body of each complete record. A killed server may leave a partial one."""
    at, checksum_bytes = 4, 0
    while at + HEADER_BYTES <= len(data) and (end := at + number(data, at + 9, 4)) <= len(data):
        if data[at + 4] == FORMAT:
            checksum_bytes = 4 if data[end - 5] else 0
        yield data[at + 4], data[at + HEADER_BYTES : end - checksum_bytes]
        at = end


def table_map(body, tables):
    """The table's name and its columns as (type, metadata); None for other tables."""
    at = 8 + body[8] + 2
    table = body[at + 1 : at + 1 + body[at]].decode()
    if table not in tables:
        return None
    at += body[at] + 2
    kinds, columns = body[at + 1 : at + 1 + body[at]], []
    at += body[at] + 2
    for kind in kinds:
        width = METADATA_BYTES.get(kind, 0)
        columns.append((kind, number(body, at, width)))
        at += width
    return table, columns


def changed_rows(body, kind, table, columns):
    bitmap_bytes, rows = (len(columns) + 7) // 8, []
    extra_bytes = number(body, 8, 2) if kind >= 30 else 0
    at = 8 + extra_bytes + 1 + bitmap_bytes * (2 if ROWS[kind] == "update" else 1)
    while at < len(body):
        nulls, row = number(body, at, bitmap_bytes), []
        at += bitmap_bytes
        for index, column in enumerate(columns):
            value, at = (None, at) if nulls >> index & 1 else cell(body, at, *column)
            row.append(value)
        rows.append(row)
    if ROWS[kind] == "update":
        return [Change(table, *pair) for pair in zip(rows[::2], rows[1::2])]
    if ROWS[kind] == "insert":
        return [Change(table, None, row) for row in rows]
    return [Change(table, row, None) for row in rows]


def cell(body, at, kind, metadata):
    """A value and the offset after it. Times are microseconds since 1970."""
    if kind in INTEGER_BYTES:
        return number(body, at, INTEGER_BYTES[kind]), at + INTEGER_BYTES[kind]
    if kind == DATETIME:
        packed = int.from_bytes(body[at : at + 5], "big") - (1 << 39)
        year, month = divmod(packed >> 22, 13)
        day, hour, minute = packed >> 17 & 31, packed >> 12 & 31, packed >> 6 & 63
        seconds = calendar.timegm((year, month, day, hour, minute, packed & 63))
        return seconds * 10**6 + int.from_bytes(body[at + 5 : at + 8], "big"), at + 8
    width = metadata if kind == BLOB else 1 if metadata < 256 else 2
    end = at + width + number(body, at, width)
    return body[at + width : end].decode(), end
