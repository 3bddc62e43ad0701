"""Finds the cycles of a dependency graph, and names them as Adya does."""

import collections
from collections.abc import Iterator

# The kinds of the edges from each node to each other. Operations are numbered from 0, and the
# negative nodes are moments in time.
Edges = dict[int, dict[int, set[str]]]

# A cycle has one edge of the first kind, and otherwise only the other kinds. Worst first.
LEVELS = [
    ("G0", "ww", {"ww"}),
    ("G1c", "wr", {"ww", "wr"}),
    ("G-single", "rw", {"ww", "wr"}),
    ("G2", "rw", {"ww", "wr", "rw"}),
]
NAMES = {name + suffix for name, _, _ in LEVELS for suffix in ("", "-realtime")}


def find(edges: Edges) -> Iterator[tuple[str, list[int]]]:
    """The name and the operations of the worst cycle in each strongly connected component."""
    for members in components(edges, {"ww", "wr", "rw", "time"}):
        within = {
            node: {other: kinds for other, kinds in edges[node].items() if other in members}
            for node in members
        }
        yield next(cycles_by_level(within))


def cycles_by_level(edges: Edges) -> Iterator[tuple[str, list[int]]]:
    for time, suffix in ((set(), ""), ({"time"}, "-realtime")):
        for name, first, rest in LEVELS:
            for members in components(edges, {first} | rest | time):
                for node in members:
                    for other, kinds in edges[node].items():
                        if first not in kinds or other not in members:
                            continue
                        if back := path(edges, members, other, node, rest | time):
                            yield name + suffix, [one for one in [node, *back] if one >= 0]


def components(edges: Edges, allowed: set[str]) -> list[set[int]]:
    """The strongly connected components with several nodes, by Tarjan's algorithm."""
    number: dict[int, int] = {}
    low: dict[int, int] = {}  # only of the nodes on the stack
    stack: list[int] = []
    found = []

    def enter(node: int) -> tuple[int, Iterator[int]]:
        number[node] = low[node] = len(number)
        stack.append(node)
        return node, (other for other, kinds in edges.get(node, {}).items() if kinds & allowed)

    for root in edges:
        work = [] if root in number else [enter(root)]
        while work:
            node, successors = work[-1]
            for other in successors:
                if other not in number:
                    work.append(enter(other))
                    break
                if other in low:
                    low[node] = min(low[node], number[other])
            else:
                work.pop()
                if work:
                    parent = work[-1][0]
                    low[parent] = min(low[parent], low[node])
                if low[node] == number[node]:
                    members: set[int] = set()
                    while node not in members:
                        del low[stack[-1]]
                        members.add(stack.pop())
                    if len(members) > 1:
                        found.append(members)
    return found


def path(edges: Edges, members: set[int], start: int, goal: int, allowed: set[str]) -> list[int]:
    """A shortest path without its goal. It is empty if there is none."""
    previous, queue = {start: start}, collections.deque([start])
    while queue:
        node = queue.popleft()
        for other, kinds in edges[node].items():
            if not kinds & allowed or other not in members or other in previous:
                continue
            if other == goal:
                nodes = [node]
                while nodes[-1] != start:
                    nodes.append(previous[nodes[-1]])
                return nodes[::-1]
            previous[other] = node
            queue.append(other)
    return []
