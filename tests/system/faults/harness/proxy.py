"""A MySQL proxy between one node and its database, with hooks on statements.

A hook applies to the statements that match its regular expression. Scenarios use hooks to stop a
node at a chosen statement, so that an interleaving does not depend on timing.
"""
import asyncio
import contextlib
import re

import wire

from .waiting import LOOP, on_loop, until

APPEND = r"\(committed_at, shard"
# The read by which a node checks that the database still has what it acknowledged.
LOG_CHECK = r"SELECT NULL, erased, NULL, restored"


class Hook:
    """`action(link, packet)` returns the response, or None to forward the statement."""

    def __init__(self, pattern, action, once):
        self.pattern, self.action, self.once = re.compile(pattern, re.DOTALL), action, once
        self.links, self.is_active = [], True

    @property
    def hits(self):
        return len(self.links)

    def remove(self):
        self.is_active = False


class Gate(Hook):
    """Holds statements before they reach the server. They are sent even if the node has died."""

    def __init__(self, pattern, once):
        super().__init__(pattern, self.hold, once)
        self.opened, self.completed = asyncio.Event(), 0

    async def hold(self, link, packet):
        await self.opened.wait()
        try:
            return await link.execute(packet)
        finally:
            self.completed += 1

    def wait(self):
        until(f"the node sends a statement like /{self.pattern.pattern}/", lambda: self.hits)

    def disconnect(self):
        """Breaks the node's connection while its statement is still in flight."""
        for link in self.links:
            LOOP.call_soon_threadsafe(link.client.transport.abort)

    def open(self):
        self.remove()
        LOOP.call_soon_threadsafe(self.opened.set)

    def deliver(self):
        """Opens the gate, and waits until the server has run what was held."""
        self.open()
        until("the held statements have run", lambda: self.completed == self.hits)


class Proxy:
    def __init__(self, target):
        self.target, self.hooks, self.links = target, [], set()
        self.history = []  # The statements that a server has responded to.
        self.listener = on_loop(asyncio.start_server(self.serve, "127.0.0.1", 0))
        self.port = self.listener.sockets[0].getsockname()[1]

    async def serve(self, reader, writer):
        link = Link(self, writer)
        self.links.add(link)
        try:
            with contextlib.suppress(OSError, EOFError, wire.ServerError):
                await link.run(reader)
        finally:
            self.links.discard(link)
            link.close()

    def add(self, hook):
        self.hooks.append(hook)
        return hook

    def hold_next(self, pattern):
        return self.add(Gate(pattern, once=True))

    def hold_all(self, pattern):
        return self.add(Gate(pattern, once=False))

    def delay_all(self, pattern, seconds):
        return self.add(Hook(pattern, lambda *_: asyncio.sleep(seconds), once=False))

    def fail_all(self, pattern, number):
        """Responds with this error number in place of the server."""
        async def fail(*_):
            return [wire.message(1, b"\xff" + number.to_bytes(2, "little") + b"#HY000injected")]
        return self.add(Hook(pattern, fail, once=False))

    def route_all(self, pattern, port):
        return self.add(Hook(pattern, lambda link, packet: link.execute(packet, port), once=False))

    def repeat_next(self, pattern):
        """Runs the statement twice, and returns the second response."""
        async def repeat(link, packet):
            await link.execute(packet)
            return await link.execute(packet)
        return self.add(Hook(pattern, repeat, once=True))

    def drop_next_response(self, pattern):
        async def drop(link, packet):
            await link.execute(packet)
            raise ConnectionResetError
        return self.add(Hook(pattern, drop, once=True))

    def count(self, pattern, since=0):
        """Counts matching statements in `history`, from the index `since`."""
        return sum(bool(re.search(pattern, text, re.DOTALL)) for text in self.history[since:])

    def targets(self):
        """The ports of the servers that the open connections lead to."""
        return {link.target for link in list(self.links)}

    def switch(self, port, connections):
        """Sends new connections to another server.

        Open `connections` are "closed", "moved" to that server without the node noticing, or
        "left" with the previous server.
        """
        async def switch():
            self.target = port
            for link in self.links:
                if connections == "closed":
                    link.close()
                elif connections == "moved":
                    link.target = port
        on_loop(switch())

    def disconnect(self):
        self.switch(self.target, "closed")

    def close(self):
        LOOP.call_soon_threadsafe(self.listener.close)
        self.disconnect()
        for hook in self.hooks:
            if isinstance(hook, Gate):
                hook.open()


class Link:
    """One connection of the node, and its connections to servers."""

    def __init__(self, proxy, client):
        self.proxy, self.client, self.target = proxy, client, proxy.target
        self.upstreams, self.settings, self.is_closed = {}, [], False
        self.login = None

    async def run(self, reader):
        upstream = self.upstreams[self.target] = await Upstream.connect(self.target)
        self.client.write(upstream.greeting)
        self.login = await wire.read_message(reader)
        self.client.write(wire.message(2, (await upstream.log_in(self.login))[4:]))
        while (packet := await wire.read_message(reader))[4] != wire.QUIT:
            response = await self.apply_hooks(packet) or await self.execute(packet)
            if self.client.is_closing():
                return
            self.client.write(b"".join(response))

    async def apply_hooks(self, packet):
        text = packet[5:].decode(errors="replace")
        for hook in self.proxy.hooks:
            if hook.is_active and hook.pattern.search(text):
                hook.links.append(self)
                if hook.once:
                    hook.remove()
                return await hook.action(self, packet)
        return None

    async def execute(self, packet, port=None):
        """Runs a statement. A server that is new to this link gets the login and settings first."""
        port = port or self.target
        if self.is_closed:
            raise ConnectionResetError
        if port not in self.upstreams:
            self.upstreams[port] = await Upstream.connect(port)
            wire.check(await self.upstreams[port].log_in(self.login))
        upstream = self.upstreams[port]
        for setting in self.settings[upstream.settings_count:]:
            await upstream.exchange(setting)
        response = await upstream.exchange(packet)
        if packet[5:9] == b"SET " and not packet[5:].startswith(b"SET STATEMENT"):
            self.settings.append(packet)
        upstream.settings_count = len(self.settings)
        self.proxy.history.append(packet[5:].decode(errors="replace"))
        return response

    def close(self):
        self.is_closed = True
        self.client.transport.abort()
        for upstream in self.upstreams.values():
            upstream.writer.transport.abort()


class Upstream:
    """A connection to a server."""

    @classmethod
    async def connect(cls, port):
        self = cls()
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
        self.greeting, self.settings_count = await wire.read_message(self.reader), 0
        return self

    async def log_in(self, login):
        self.has_eof_packets = not int.from_bytes(login[4:8], "little") & wire.DEPRECATE_EOF
        return await wire.log_in(self.reader, self.writer, login)

    async def exchange(self, packet):
        self.writer.write(packet)
        return await wire.read_response(self.reader, self.has_eof_packets)
