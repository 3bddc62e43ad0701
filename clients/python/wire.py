"""Sends one HTTP request to one node, on a pooled connection, with a deadline. It never retries.

The timeouts of `http.client` apply to each read, so a peer that drips bytes could block it forever.
It is used here only as a parser, and reads through a connection that enforces the deadline.
"""

import io
import os
import socket
import ssl
import threading
import time
from collections import deque
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from email.message import Message
from http.client import HTTPException, HTTPResponse
from typing import Any, Protocol, cast
from urllib.parse import quote, urlsplit

KEPT_CONNECTIONS_MAX = 100
# In seconds. Shorter than server and proxy idle timeouts, so they rarely close a connection in use.
IDLE_TIME_MAX = 30.0
# With TLS 1.3, a client learns that its certificate was rejected only after sending its request.
HANDSHAKE_ALERTS = ("ALERT_UNKNOWN_CA", "ALERT_BAD_CERTIFICATE", "ALERT_CERTIFICATE_")


class Listener(Protocol):
    """Takes the body of a 200 as it arrives."""

    #: How many seconds to wait for each part.
    silence: float

    def attach(self, stream: socket.socket | None) -> None:
        """Is given the socket while the attempt uses it. May raise `OSError` to end the attempt."""

    def receive(self, part: bytes) -> bool:
        """Returns whether to continue."""


@dataclass(slots=True)
class Request:
    """The request of one attempt."""

    method: str
    #: Escaped, including the query string.
    path: str
    #: Complete header lines.
    headers: str = ""
    body: bytes = b""
    listener: Listener | None = None


@dataclass(slots=True)
class Reply:
    """A response, possibly incomplete."""

    was_sent: bool = False
    #: 0 if the headers were not fully received.
    status: int = 0
    headers: Message = field(default_factory=Message)
    body: bytes = b""
    #: Why the response is incomplete.
    failure: Exception | None = None


def seconds_until(end: float) -> float:
    left = end - time.monotonic()
    if left <= 0:
        raise TimeoutError("timed out")
    return left


def resolve(host: str, port: int, end: float) -> list[Any]:
    """Resolves a host name. The system resolver has no timeout, so it runs in a thread."""
    with suppress(socket.gaierror):
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    found: Future[list[Any]] = Future()

    def look_up() -> None:
        try:
            found.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        except OSError as error:
            found.set_exception(error)

    threading.Thread(target=look_up, daemon=True).start()
    return found.result(seconds_until(end))


def dial(host: str, port: int, end: float) -> socket.socket:
    addresses = resolve(host, port, end)
    failure = OSError(f"{host} has no address")
    for number, (family, kind, protocol, _, address) in enumerate(addresses):
        # Split the time, so that an unresponsive address leaves some for the others.
        share = seconds_until(end) / (len(addresses) - number)
        stream = None
        try:
            stream = socket.socket(family, kind, protocol)
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            stream.settimeout(share)
            stream.connect(address)
            return stream
        except OSError as error:
            failure = error
            if stream is not None:
                stream.close()
    raise failure


class Connection:
    """A socket whose operations time out at `end`."""

    def __init__(self, stream: socket.socket) -> None:
        self.stream = stream
        self.process = os.getpid()
        self.end = self.idle_since = time.monotonic()
        self.has_ended = False

    def is_usable(self) -> bool:
        """Whether it is still open. Finding out after sending would leave the attempt in doubt."""
        # After a fork, parent and child would read each other's responses.
        if self.process != os.getpid() or time.monotonic() - self.idle_since > IDLE_TIME_MAX:
            return False
        try:
            self.stream.settimeout(0)
            self.stream.recv(1)
        except OSError as error:
            return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
        return False

    def exchange(self, message: bytes, reply: Reply, listener: Listener | None) -> bool:
        """Sends the request and fills in the reply. Returns whether the connection is reusable."""
        unsent = memoryview(message)
        # A server may respond and close before it has read the whole request. Use that response.
        with suppress(ConnectionError, ssl.SSLError):
            while unsent:
                self.stream.settimeout(seconds_until(self.end))
                reply.was_sent = True
                unsent = unsent[self.stream.send(unsent) :]
        parts = []
        with HTTPResponse(cast(socket.socket, self)) as response:
            response.begin()
            # The parser treats truncated headers or a truncated body as complete.
            if self.has_ended or response.status < 200:
                raise HTTPException("incomplete response")
            reply.status, reply.headers = response.status, response.headers
            if listener and response.status == 200:
                while (part := response.read1(65536)) and listener.receive(part):
                    self.end = time.monotonic() + listener.silence
                return False
            try:
                while part := response.read1(65536):
                    parts.append(part)
            finally:
                reply.body = b"".join(parts)
            if response.length:
                raise HTTPException("truncated response body")
            return not (unsent or response.will_close)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """The only socket method that `HTTPResponse` needs."""
        return io.BufferedReader(Reader(self))


class Reader(io.RawIOBase):
    """The bytes of one response."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self.connection.stream.settimeout(seconds_until(self.connection.end))
        count = self.connection.stream.recv_into(buffer)
        self.connection.has_ended = count == 0
        return count


class Node:
    """An address and its idle connections. Thread-safe: a connection in use leaves the pool."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        url = urlsplit(address)
        if url.scheme not in ("http", "https") or not url.hostname or url.query or url.username:
            raise ValueError("an address must look like http://127.0.0.1:9865 (or https)")
        self.address = address
        self.host = url.hostname.encode("idna").decode()
        self.port = url.port or (443 if url.scheme == "https" else 80)
        self.authority = url.netloc.encode("idna").decode()
        self.prefix = quote(url.path.rstrip("/"), safe="/%")
        self.tls = (tls or trusting(None)) if url.scheme == "https" else None
        self.idle: deque[Connection] = deque()

    def send(self, request: Request, authorization: str, end: float) -> Reply:
        """Makes one attempt, which times out at `end` on the monotonic clock."""
        length = f"Content-Length: {len(request.body)}\r\n" if request.method == "POST" else ""
        head = (
            f"{request.method} {self.prefix}{request.path} HTTP/1.1\r\nHost: {self.authority}\r\n"
            f"{authorization}{request.headers}{length}\r\n"
        )
        reply, connection, can_be_kept = Reply(), None, False
        try:
            connection = self.take_idle() or self.connect(end)
            connection.end = end
            if request.listener:
                request.listener.attach(connection.stream)
            can_be_kept = connection.exchange(head.encode() + request.body, reply, request.listener)
        except (OSError, HTTPException, ValueError) as error:
            reply.failure = error
            if isinstance(error, ssl.SSLError) and not reply.status:
                reply.was_sent &= not any(alert in str(error) for alert in HANDSHAKE_ALERTS)
        finally:
            if request.listener:
                request.listener.attach(None)
            if connection and can_be_kept and len(self.idle) < KEPT_CONNECTIONS_MAX:
                connection.idle_since = time.monotonic()
                self.idle.append(connection)
            elif connection:
                connection.stream.close()
        return reply

    def take_idle(self) -> Connection | None:
        with suppress(IndexError):
            while not (connection := self.idle.pop()).is_usable():
                connection.stream.close()
            return connection
        return None

    def connect(self, end: float) -> Connection:
        stream = dial(self.host, self.port, end)
        if self.tls is None:
            return Connection(stream)
        # The TLS socket takes over the descriptor, so this closes it only on failure.
        with stream:
            stream.settimeout(seconds_until(end))
            return Connection(self.tls.wrap_socket(stream, server_hostname=self.host))

    def close(self) -> None:
        with suppress(IndexError):
            while True:
                self.idle.pop().stream.close()


def trusting(ca_file: str | os.PathLike[str] | None) -> ssl.SSLContext:
    """Returns a TLS context that trusts only the CAs in this PEM file, or the system's if None."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file is None:
        context.load_default_certs()
    else:
        context.load_verify_locations(ca_file)
    return context
