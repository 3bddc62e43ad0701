"""A proxy between the nodes and their database, and among the nodes. It delays, cuts and redirects.

It is a separate process, so that the clients do not slow it down. Its argument gives the port and
the target of each route. It reads orders and writes confirmations as lines of JSON.
"""

import asyncio
import json
import random
import re
import sys
import time

import wire

LOST = (OSError, EOFError)
READS = (b"SELECT", b"SET ", b"(")


def emit(**what):
    print(json.dumps(what), flush=True)


class Route:
    """All connections from one node to one destination."""

    def __init__(self, name, port, target):
        self.name, self.port, self.target = name, port, target
        self.listener = None
        self.held = {"up": 0.0, "down": 0.0}  # each direction is blocked until this time
        self.fates = []  # (pattern, fate, seconds) for the next writes that match
        self.delays = []  # (pattern, probability, longest delay); the first match applies
        self.rewrite = None  # two texts of equal length; statements get the second for the first
        self.trap = None  # the pattern of the next statement to report and hold
        self.released = asyncio.Event()
        self.cleared = 0  # counts the orders that end all delays
        self.connections = set()

    async def listen(self):
        self.listener = await asyncio.start_server(
            self.serve, "127.0.0.1", self.port, limit=1 << 24
        )

    async def serve(self, reader, writer):
        connection = (Session if self.name.startswith("db") else Pipe)(self, reader, writer)
        self.connections.add(connection)
        try:
            await connection.run()
        except LOST:
            connection.cut()
        finally:
            self.connections.discard(connection)
            connection.close()

    async def apply_order(self, order):
        if "fate" in order:
            self.fates.append((order["pattern"].encode(), order["fate"], order["seconds"]))
        if "delays" in order:
            self.delays = [(pattern.encode(), *rest) for pattern, *rest in order["delays"]]
        if "rewrite" in order:
            self.rewrite = [text.encode() for text in order["rewrite"]]
        if "trap" in order:
            self.trap = order["trap"] and order["trap"].encode()
        if "release" in order:
            self.released.set()
        for side in order.get("hold", ()):
            self.held[side] = time.monotonic() + order["seconds"]
        if "heal" in order:
            self.held = {"up": 0.0, "down": 0.0}
        if "clear" in order:
            self.fates.clear()
            self.cleared += 1
        if "target" in order:
            self.target = order["target"]
            for connection in self.connections:
                connection.change_server()
        if "cut" in order:
            for connection in self.connections:
                connection.cut()
        if order.get("listen") is False and self.listener:  # a server takes over the port
            self.listener.close()
            self.listener = None
        if order.get("listen") and not self.listener:
            await self.listen()

    def take_fate(self, statement):
        for entry in self.fates:
            if not statement.startswith(READS) and re.search(entry[0], statement):
                self.fates.remove(entry)
                return entry[1:]
        return None, 0

    async def delay(self, statement: bytes) -> None:
        for pattern, probability, seconds in self.delays:
            if re.search(pattern, statement):
                if random.random() < probability:
                    await asyncio.sleep(random.uniform(0, seconds))
                return

    async def pass_trap(self, statement):
        """Holds a matching statement until the harness has frozen its sender."""
        if self.trap and re.search(self.trap, statement, re.S):
            self.trap = None
            self.released.clear()
            emit(trapped=self.name)
            await self.released.wait()

    async def held_up(self, side):
        while time.monotonic() < self.held[side]:
            await asyncio.sleep(0.02)

    async def wait(self, seconds):
        end, cleared = time.monotonic() + seconds, self.cleared
        while time.monotonic() < end and self.cleared == cleared:
            await asyncio.sleep(0.02)


class Connection:
    def __init__(self, route, reader, writer):
        self.route, self.reader, self.writer = route, reader, writer
        self.server = None

    def cut(self):
        for writer in (self.writer, self.server):
            if writer:
                writer.transport.abort()

    def close(self):
        for writer in (self.writer, self.server):
            if writer:
                writer.close()


class Pipe(Connection):
    """A connection to another node or to the replica, forwarded as bytes."""

    async def run(self):
        server_reader, self.server = await asyncio.open_connection("127.0.0.1", self.route.target)
        sides = {
            asyncio.create_task(self.forward("up", self.reader, self.server)),
            asyncio.create_task(self.forward("down", server_reader, self.writer)),
        }
        _, others = await asyncio.wait(sides, return_when=asyncio.FIRST_COMPLETED)
        for task in others:
            task.cancel()

    def change_server(self):
        self.cut()

    async def forward(self, side, reader, writer):
        try:
            while data := await reader.read(1 << 18):
                await self.route.held_up(side)
                writer.write(data)
                await writer.drain()
        except OSError:
            pass


class Session(Connection):
    """A connection to the database. If the server changes, the login, the settings and any
    statement in flight are repeated on the new one, transparently to the client."""

    numbers = {}  # by the connection ids that clients know, for `KILL QUERY`

    def __init__(self, route, reader, writer):
        super().__init__(route, reader, writer)
        self.server_reader = self.target = self.login = None
        self.settings = []

    async def run(self):
        await self.reach()
        while (request := await self.next_request())[4] != wire.QUIT:
            request = self.with_number(request)
            await self.route.delay(request[5:])
            await self.route.pass_trap(request[5:])
            if self.route.rewrite:
                request = request.replace(*self.route.rewrite)
            await self.respond(request, *self.route.take_fate(request[5:]))
            if request[5:9] == b"SET ":
                self.settings = [setting for setting in self.settings if setting != request] + [
                    request
                ]

    async def reach(self):
        """Connects to the current server, or waits while a failover is in progress."""
        while self.route.target is None:
            await asyncio.sleep(0.01)
        self.target = self.route.target
        self.server_reader, self.server = await asyncio.open_connection(
            "127.0.0.1", self.target, limit=1 << 24
        )
        greeting = await wire.read_message(self.server_reader)
        if greeting[4] == 0xFF:  # an error, such as "too many connections"
            raise ConnectionError(greeting[7:].decode(errors="replace"))
        place = greeting.index(0, 5) + 1  # the connection id follows the version
        self.number = int.from_bytes(greeting[place : place + 4], "little")
        if self.login:
            await wire.log_in(self.server_reader, self.server, self.login)
            for setting in self.settings:
                self.server.write(setting)
                await wire.read_response(self.server_reader, self.has_eof_packets)
            return
        session_id = len(Session.numbers) + 1
        Session.numbers[session_id] = self
        self.writer.write(
            greeting[:place] + session_id.to_bytes(4, "little") + greeting[place + 4 :]
        )
        self.login = await wire.read_message(self.reader)
        self.has_eof_packets = not int.from_bytes(self.login[4:8], "little") & wire.DEPRECATE_EOF
        word = await wire.log_in(self.server_reader, self.server, self.login)
        self.writer.write(wire.message(self.login[3] + 1, word[4:]))

    def with_number(self, request):
        if not request[4:].startswith(b"\x03KILL QUERY "):
            return request
        return wire.message(0, b"\x03KILL QUERY %d" % Session.numbers[int(request[16:])].number)

    async def next_request(self):
        """The client's next request. The connection breaks at once if the server goes away."""
        asked = asyncio.create_task(wire.read_message(self.reader))
        gone = asyncio.create_task(self.server_reader.read(1))
        await asyncio.wait({asked, gone}, return_when=asyncio.FIRST_COMPLETED)
        if gone.done() and self.target == self.route.target:
            asked.cancel()
            raise ConnectionResetError
        gone.cancel()
        await asyncio.wait({gone})
        return await asked

    async def exchange(self, request):
        await self.route.held_up("up")
        while True:
            try:
                self.server.write(request)
                return b"".join(await wire.read_response(self.server_reader, self.has_eof_packets))
            except LOST:
                if self.target == self.route.target:
                    raise
            await self.reach()

    async def respond(self, request, fate, seconds):
        """Forwards a statement and its response, unless `fate` interferes."""
        if fate == "before":
            raise ConnectionResetError
        if fate in ("half", "at"):
            self.server.write(request if fate == "at" else request[: len(request) // 2])
            await asyncio.sleep(seconds / 1000)
            raise ConnectionResetError
        if fate == "late":  # it still commits, even if its sender has given up
            await self.route.wait(seconds)
        response = await self.exchange(request)
        if fate == "after":
            raise ConnectionResetError
        if fate == "slow":
            await self.route.wait(seconds)
        if fate == "stump":
            self.writer.write(response[:3])
            await self.route.wait(seconds)
            raise ConnectionResetError
        await self.route.held_up("down")
        self.writer.write(response)
        await self.writer.drain()

    def change_server(self):
        if self.server and self.target != self.route.target and self.route.target:
            self.server.transport.abort()


async def main():
    routes = {name: Route(name, *ports) for name, ports in json.loads(sys.argv[1]).items()}
    for route in routes.values():
        await route.listen()
    emit(ready=True)
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(orders), sys.stdin
    )
    while line := await orders.readline():
        order = json.loads(line)
        await routes[order["name"]].apply_order(order)
        emit(done=True)


if __name__ == "__main__":
    asyncio.run(main())
