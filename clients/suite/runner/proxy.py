"""A proxy in front of the nodes that cuts every fifth connection and kills a node midway."""

import asyncio
import itertools
from asyncio import StreamReader, StreamWriter
from collections import Counter

from .node import Node
from .wire import HOST, read_message

CUTS = ["before the request", "after the request", "in the response"]
# Clients reuse connections and would rarely open a fifth one. The proxy therefore closes each after
# at most this many requests: usually gracefully, and every fifth by a cut.
REQUESTS_MAX = 4


class Proxy:
    def __init__(self, kill_after: int) -> None:
        """Kills the node that receives the command after `kill_after` others, mid-request."""
        self.kill_after = kill_after
        self.killed: Node | None = None
        self.connections = itertools.count(1)
        self.cuts: Counter[str] = Counter()
        # Forwarded requests that carry commands, counted by node port.
        self.forwarded: Counter[int] = Counter()

    async def serve(self, node: Node, client: StreamReader, to_client: StreamWriter) -> None:
        # Another process may have taken the port of a killed node.
        if node is self.killed:
            return
        number = next(self.connections)
        # 3, 4 and 5 are coprime, so each kind of cut hits both new and reused connections.
        cut = CUTS[number % len(CUTS)] if number % 5 == 0 else None
        server, to_server = await asyncio.open_connection(HOST, node.port)
        try:
            for left in reversed(range(1 + number % REQUESTS_MAX)):
                request = await read_message(client)
                cut_now = None if left else cut
                if cut_now:
                    self.cuts[cut_now] += 1
                if cut_now == "before the request":
                    return
                to_server.write(request.raw)
                if request.words[0] == "POST":
                    self.count_command(node)
                # Half of these disconnect while the node is working, the rest after it is done.
                if cut_now == "after the request" and self.cuts[cut_now] % 2:
                    return
                response = await read_message(server)
                if cut_now == "in the response":
                    to_client.write(response.raw[: len(response.raw) - len(response.body) // 2])
                if cut_now:
                    return
                closing = b"" if left else b"connection: close\r\n"
                to_client.write(response.raw.replace(b"\r\n", b"\r\n" + closing, 1))
        finally:
            to_server.close()

    def count_command(self, node: Node) -> None:
        self.forwarded[node.port] += 1
        if self.killed is None and self.forwarded.total() > self.kill_after:
            self.killed = node
            node.program.process.kill()
