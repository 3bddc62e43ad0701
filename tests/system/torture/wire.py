"""A minimal MySQL client protocol: packets, logins without a password, and text statements.

A message keeps its four-byte header (length and sequence number), so that it can be forwarded as
is.
"""

import asyncio

OK, SWITCH_OR_END, ERROR = 0x00, 0xFE, 0xFF
QUIT, QUERY = 0x01, 0x03
DEPRECATE_EOF = 1 << 24  # CLIENT_DEPRECATE_EOF
LOGIN_FLAGS = 0x0008_A20D  # protocol 4.1, a default database, a named authentication method
MORE_RESULTS = 0x08


class ServerError(Exception):
    """The server returned an error."""


def message(number, content):
    return len(content).to_bytes(3, "little") + bytes([number]) + content


async def read_message(reader):
    header = await reader.readexactly(4)
    length = int.from_bytes(header[:3], "little")
    whole = header + await reader.readexactly(length)
    if length == 0xFFFFFF:  # continued in the next packet
        whole += await read_message(reader)
    return whole


def take_number(data, at):
    """A length-encoded integer (None for NULL), and the offset after it."""
    if data[at] < 0xFB:
        return data[at], at + 1
    if data[at] == 0xFB:
        return None, at + 1
    end = at + 1 + {0xFC: 2, 0xFD: 3, 0xFE: 8}[data[at]]
    return int.from_bytes(data[at + 1 : end], "little"), end


def has_more(last):
    """Whether another result follows, as after those of a procedure."""
    if len(last) == 9:  # an EOF packet: warnings, then flags
        return last[7] & MORE_RESULTS
    _, at = take_number(last, 5)
    _, at = take_number(last, at)
    return last[at] & MORE_RESULTS


async def read_response(reader, has_eof_packets):
    """All messages of the response to one statement."""
    messages = []

    async def take():
        messages.append(await read_message(reader))
        return messages[-1]

    while True:
        last = await take()
        if last[4] not in (OK, ERROR):
            columns, _ = take_number(last, 4)
            for _ in range(columns + has_eof_packets):
                await take()
            last = await take()
            while last[4] not in (SWITCH_OR_END, ERROR):
                last = await take()
        if last[4] == ERROR or not has_more(last):
            return messages


async def log_in(reader, writer, login):
    """Logs in a user without a password, and returns the server's last message."""
    writer.write(login)
    while True:
        word = await read_message(reader)
        if word[4] in (OK, ERROR):
            return word
        if (
            word[4] == SWITCH_OR_END
        ):  # an authentication switch; all methods accept an empty password
            writer.write(message(word[3] + 1, b""))


class Connection:
    """A root session over a server's Unix socket."""

    @classmethod
    async def open(cls, socket, database=""):
        self = cls()
        self.reader, self.writer = await asyncio.open_unix_connection(socket, limit=1 << 24)
        await read_message(self.reader)
        login = (
            LOGIN_FLAGS.to_bytes(4, "little")
            + (1 << 24).to_bytes(4, "little")
            + bytes([45])
            + bytes(23)
        )
        login += b"root\0" + b"\0" + database.encode() + b"\0" + b"mysql_native_password\0"
        check(await log_in(self.reader, self.writer, message(1, login)))
        return self

    async def run(self, statement):
        """The rows of the last result, with all values as strings."""
        self.writer.write(message(0, bytes([QUERY]) + statement.encode()))
        messages = await read_response(self.reader, has_eof_packets=True)
        check(messages[-1])
        rows = []
        if messages[0][4] != OK:
            columns, _ = take_number(messages[0], 4)
            rows = [read_row(row, columns) for row in messages[columns + 2 : -1]]
        return rows

    def close(self):
        self.writer.transport.abort()


def check(response):
    if response[4] == ERROR:
        raise ServerError(response[7:].decode(errors="replace"))


def read_row(row, columns):
    values, at = [], 4
    for _ in range(columns):
        length, at = take_number(row, at)
        values.append(None if length is None else row[at : at + length].decode(errors="replace"))
        at += length or 0
    return values
