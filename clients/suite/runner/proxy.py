"""Stands before the nodes, cuts every fifth connection, and kills a node midway."""

import asyncio
import itertools
from asyncio import StreamReader, StreamWriter
from collections import Counter

from .node import Node
from .wire import HOST, read_message

CUTS = ["before the request", "after the request", "in the answer"]
# Clients keep their connections, and so would hardly meet a fifth one. So the proxy ends each
# after so many requests at most: most of them politely, and every fifth by a cut.
REQUESTS_MAX = 4


class Proxy:
    def __init__(self, kill_after: int) -> None:
        """The node that gets a command after `kill_after` others is killed while it has it."""
        self.kill_after = kill_after
        self.killed: Node | None = None
        self.connections = itertools.count(1)
        self.cuts: Counter[str] = Counter()
        # Requests with commands that were passed on, by the port of their node.
        self.passed: Counter[int] = Counter()

    async def serve(self, node: Node, client: StreamReader, to_client: StreamWriter) -> None:
        # The port of a killed node may be somebody else's by now.
        if node is self.killed:
            return
        number = next(self.connections)
        # 3, 4 and 5 have no common divisor, so each cut meets new connections and kept ones.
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
                # Half of these leave while the node is still at work, the others when it is done.
                if cut_now == "after the request" and self.cuts[cut_now] % 2:
                    return
                answer = await read_message(server)
                if cut_now == "in the answer":
                    to_client.write(answer.raw[: len(answer.raw) - len(answer.body) // 2])
                if cut_now:
                    return
                closing = b"" if left else b"connection: close\r\n"
                to_client.write(answer.raw.replace(b"\r\n", b"\r\n" + closing, 1))
        finally:
            to_server.close()

    def count_command(self, node: Node) -> None:
        self.passed[node.port] += 1
        if self.killed is None and self.passed.total() > self.kill_after:
            self.killed = node
            node.program.process.kill()
