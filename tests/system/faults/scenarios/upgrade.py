"""A rolling upgrade of two nodes under load, a downgrade halfway, and the new table format."""
import collections
import itertools
import threading

import databases

from harness.node import THING
from harness.scenario import scenario
from harness.waiting import Failed, background, eventually, expect, until

ACCOUNTS = [f"account{number}" for number in range(8)]
OPENING_BALANCE = 1_000_000
CLIENTS = 6
# How many rounds each client completes before the cluster changes again.
ROUNDS = 8
FORMAT_RAISED = "the table format was raised"


class Client:
    """Sends each request to one node. If that node is stopping or down, the other must succeed."""

    def __init__(self, number, nodes, stopping):
        self.number, self.nodes, self.stopping = number, nodes, stopping
        self.changes, self.rounds = collections.Counter(), 0

    def request(self, what, send, on_other=False):
        is_swapped = (self.number + self.rounds + on_other) % 2
        first, second = self.nodes[::-1] if is_swapped else self.nodes
        was_replaced = first.is_being_replaced
        response = send(first)
        if response.status in (0, 503) and (was_replaced or first.is_being_replaced):
            response = send(second)
        return response.expect(what, 200)

    def run(self):
        while not self.stopping.is_set():
            self.round()
            self.rounds += 1

    def round(self):
        key = f"c{self.number}r{self.rounds}"
        amount = self.rounds % 7 + 1
        source = ACCOUNTS[(self.number + self.rounds) % len(ACCOUNTS)]
        target = ACCOUNTS[(self.number + self.rounds + 3) % len(ACCOUNTS)]

        def deposit(node):
            return node.attempt(source, "add", {"amount": amount}, key)

        original = self.request("a deposit", deposit)
        self.changes[source] += amount
        self.request("a bundle", lambda node: node.transfer(source, target, amount, f"{key}b"))
        self.changes[source] -= amount
        self.changes[target] += amount
        retry = self.request("a retry", deposit, on_other=True)
        expect("the response to a retry", retry.text, original.text)
        read = self.request("a read", lambda node: node.request(
            "GET", f"/v1/entities/thing/{source}"), on_other=True)
        expect("whether a read is fresh", read.json["version"] > original.json["version"], True)
        put = self.request("a put", lambda node: node.attempt(key, "put", {"email": key}, key))
        self.request("a read of the view", lambda node: node.request(
            "GET", f"/v1/views/by_email/{key}?min={put.json['token']}&wait=30s"), on_other=True)


def start_pair(env, topology):
    ports = {name: databases.free_port() for name in ("a", "b")}
    listed = ", ".join(f'{{ id = "{name}", url = "http://127.0.0.1:{port}" }}'
                       for name, port in ports.items())
    nodes = []
    for name, port in ports.items():
        node = env.node(view=True, start=False, settings={
            "listen": f"127.0.0.1:{port}", "storage.shards": 8, "handlers.deploy": True,
            "cluster.topology": topology, "cluster.node": name})
        if topology == "static":
            with open(node.directory / "quokka.toml", "a") as settings:
                settings.write(f"cluster.nodes = [{listed}]\n")
        node.binary, node.is_being_replaced = env.old_binary, False
        nodes.append(node.start())
    return nodes


def wait_until_settled(nodes):
    """Waits until both nodes own shards, and each knows the version that the other runs."""
    versions = [node.request("GET", "/").json["version"] for node in nodes]
    for node in nodes:
        def members():
            listed = node.request("GET", "/v1/cluster").expect("the status", 200).json["nodes"]
            return [((entry["program"] or {}).get("version"), entry["shards"]) for entry in listed]

        eventually("the versions and shards", members, [(version, 4) for version in versions])


def deploy(node, revision):
    """Deploys a release that differs only in a comment. Both nodes must confirm it."""
    views = {"by_email.js": (node.directory / "views/by_email.js").read_text()}
    release = {"entities": {"thing.js": f"{THING}// {revision}\n"}, "views": views}
    deployed = node.request("POST", "/v1/admin/releases", release).expect("a deploy", 200)
    expect("the nodes that missed a deploy", deployed.json["missing_nodes"], [])


@scenario(old_binary=True, topology=("elected", "static"))
def rolling_upgrade_and_downgrade_fail_no_command(env, topology):
    a, b = nodes = start_pair(env, topology)
    wait_until_settled(nodes)
    for account in ACCOUNTS:
        a.send(account, "add", {"amount": OPENING_BALANCE})
    stopping, revisions = threading.Event(), itertools.count()
    env.cleanup.callback(stopping.set)
    clients = [Client(number, nodes, stopping) for number in range(CLIENTS)]
    runs = [background(client.run) for client in clients]

    def keep_load():
        targets = [client.rounds + ROUNDS for client in clients]

        def is_reached():
            for run in runs:
                if run.done():
                    raise Failed(f"a client stopped: {run.exception()}")
            return all(client.rounds >= target for client, target in zip(clients, targets))

        until("the clients have made progress", is_reached)

    keep_load()
    # The node that keeps running leads, so each version leads the other.
    old, new = env.old_binary, env.binary
    for node, binary in ((a, new), (a, old), (b, new), (a, new)):
        node.is_being_replaced = True
        expect("the exit code of the stopped node", node.stop(), 0)
        keep_load()
        node.binary = binary
        node.start()
        node.is_being_replaced = False
        wait_until_settled(nodes)
        keep_load()
        if a.binary != b.binary:
            for deploying in nodes:
                deploy(deploying, next(revisions))
            keep_load()
    for node in nodes:
        expect("whether the format began early", FORMAT_RAISED in node.log(), False)
    until("the table format is raised", lambda: any(FORMAT_RAISED in node.log() for node in nodes))
    keep_load()
    stopping.set()
    for run in runs:
        run.result()

    for account in ACCOUNTS:
        balance = OPENING_BALANCE + sum(client.changes[account] for client in clients)
        for node in nodes:
            expect(f"the balance of {account}", node.count(account), balance)
    for node in nodes:
        lines = node.log().splitlines()
        expect("the logged errors", [line for line in lines if " ERROR " in line], [])
        # Each of the four replacements may break the link and then find another version.
        link_lines = [line for line in lines if "its commands locally" in line]
        expect(f"whether {link_lines} are few", len(link_lines) <= 12, True)
    a.verify("--views")
