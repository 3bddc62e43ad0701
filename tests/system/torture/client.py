"""An HTTP/1.1 client that can pipeline requests and read streamed responses."""

import asyncio
import json
import random
import re

import history

LOST = (OSError, EOFError, TimeoutError, ValueError, IndexError, asyncio.LimitOverrunError)


class Unreadable(Exception):
    """A read keeps failing although all faults are over."""


def parse_head(head):
    """The first line, and the headers by their lower-case names."""
    first, *lines = head.decode("latin1").split("\r\n")[:-2]
    pairs = (line.partition(":") for line in lines)
    return first, {name.lower(): value.strip() for name, _, value in pairs}


class Connection:
    def __init__(self, port):
        self.port, self.writer = port, None

    async def open(self):
        if not self.writer:
            self.reader, self.writer = await asyncio.open_connection(
                "127.0.0.1", self.port, limit=1 << 25
            )

    def close(self):
        if self.writer:
            self.writer.transport.abort()
        self.writer = None

    def send(self, method, path, body=None, headers=()):
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
            headers = [("Content-Type", "application/json"), *headers]
        headers = [("Host", "quokka"), *headers, ("Content-Length", len(body or b""))]
        head = f"{method} {path} HTTP/1.1\r\n" + "".join(
            f"{name}: {value}\r\n" for name, value in headers
        )
        self.writer.write(head.encode() + b"\r\n" + (body or b""))

    async def read_head(self):
        """Returns the status of the next response, and keeps its headers."""
        first, self.headers = parse_head(await self.reader.readuntil(b"\r\n\r\n"))
        return int(first.split()[1])

    async def read_pieces(self):
        if "content-length" in self.headers:
            yield await self.reader.readexactly(int(self.headers["content-length"]))
            return
        while size := int(await self.reader.readuntil(b"\r\n"), 16):
            yield (await self.reader.readexactly(size + 2))[:-2]
        await self.reader.readexactly(2)

    async def read_events(self):
        """The fields of each server-sent event."""
        rest, fields = b"", {}
        async for piece in self.read_pieces():
            *lines, rest = (rest + piece).split(b"\n")
            for line in lines:
                if line:
                    name, _, value = line.decode().partition(": ")
                    fields[name] = value
                else:
                    yield fields
                    fields = {}

    async def read_response(self):
        status = await self.read_head()
        body = b"".join([piece async for piece in self.read_pieces()])
        if self.headers.get("connection") == "close":
            self.close()
        return status, body.decode()


class Client:
    """A named client with its own random generator and its own connections."""

    def __init__(self, cluster, name):
        self.cluster, self.history, self.name = cluster, cluster.history, name
        self.random = random.Random(f"{cluster.seed} {name}")
        self.connections, self.count = {}, 0

    def new_id(self):
        self.count += 1
        return f"{self.name}-{self.count}"

    def any_node(self):
        return self.random.randrange(len(self.cluster.nodes))

    def connection(self, node):
        if node not in self.connections:
            self.connections[node] = Connection(self.cluster.nodes[node].port)
        return self.connections[node]

    async def request(self, node, method, path, body=None, headers=(), timeout=12.0):
        """Status, body and headers of the response. The status is 0 if it is incomplete."""
        connection = self.connection(node)
        try:
            async with asyncio.timeout(timeout):
                await connection.open()
                connection.send(method, path, body, headers)
                status, text = await connection.read_response()
            return status, text, connection.headers
        except LOST:
            connection.close()
            await asyncio.sleep(0.1)  # otherwise clients spin while a node is down
            return 0, "", {}
        except asyncio.CancelledError:
            connection.close()
            raise

    async def read(self, node, path):
        """Retries until the node responds without a server error. Returns status and body."""
        for _ in range(25):
            status, text, _ = await self.request(node, "GET", path, timeout=30)
            if status and status < 500:
                break
            await asyncio.sleep(0.2)
        return status, json.loads(text or "{}")

    async def pages(self, path, items, parameter, link="next"):
        """All `items` that a route lists. A page's `link` is the next request's `parameter`."""
        token = None
        while True:
            query = f"&{parameter}={token}" if token else ""
            status, page = await self.read(self.any_node(), path + query)
            if status != 200:
                raise Unreadable(f"GET {path} returns {status} {page}")
            for item in page[items]:
                yield item
            token = page[link]
            if not token or (link == "next_batch" and not page[items]):
                return

    async def metrics(self, node, *names):
        """The sum of these metrics; None if the node does not respond."""
        status, text, _ = await self.request(node, "GET", "/metrics", timeout=3)
        values = re.findall(rf"^(?:{'|'.join(names)})(?:{{[^}}]*}})? (\S+)$", text, re.M)
        return sum(map(float, values)) if status == 200 else None

    async def command(
        self, node, entity, command, request, command_id, timeout=12.0, if_version=None
    ):
        """Sends one command, and returns the record of this attempt."""
        headers = [("Idempotency-Key", command_id)]
        if if_version:
            headers.append(("If-Match", f'"{if_version}"'))
        began = self.history.now()
        path = f"/v1/entities/{entity.removesuffix('/*')}/{command}"
        status, text, got = await self.request(node, "POST", path, request, headers, timeout)
        sent = (node, entity, command, request, command_id, began)
        return self.history.command(*sent, status, text, headers=got, if_version=if_version)

    async def bundle(self, node, commands, timeout=12.0):
        began = self.history.now()
        body = {"commands": [as_line(*command) for command in commands]}
        status, text, _ = await self.request(node, "POST", "/v1/bundles", body, timeout=timeout)
        return self.history.bundle(node, commands, began, status, text)

    async def submit(self, commands, timeout=12.0):
        """Sends one command, or several as a bundle, to any node until the outcome is known."""
        for _ in range(12):
            if len(commands) == 1:
                attempt = await self.command(self.any_node(), *commands[0], timeout)
            else:
                attempt = await self.bundle(self.any_node(), commands, timeout)
            if attempt.kind != "unknown" and attempt.code not in history.UNAVAILABLE:
                break
            await asyncio.sleep(0.15)
        return attempt

    def draft(self, entity, command, request=None, takes=None):
        """A command with a new id. `takes` is its `from` in a bundle."""
        return [entity, command, request, self.new_id(), *([takes] if takes else [])]

    async def do(self, entity, command, request=None):
        return await self.submit([self.draft(entity, command, request)])

    async def pause(self, seconds):
        """Sleeps for this long on average."""
        await asyncio.sleep(min(self.random.expovariate(1 / seconds), 10 * seconds))
        await self.cluster.until_load_resumes()


def send_lines(connection, commands):
    body = "".join(json.dumps(as_line(*command)) + "\n" for command in commands)
    connection.send(
        "POST", "/v1/commands", body.encode(), [("Content-Type", "application/x-ndjson")]
    )


def as_line(entity, command, request, command_id, takes=None):
    """A command in a bulk request or a bundle. A condition has no id."""
    entity_type, entity_id = entity.split("/")
    line = {"entity_type": entity_type, "entity_id": entity_id, "command": command}
    optional = {"command_id": command_id, "from": takes}
    return {**line, "request": request, **{name: v for name, v in optional.items() if v}}


def entity_of(item):
    return f"{item['entity_type']}/{item['entity_id']}"
