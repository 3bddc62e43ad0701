"""Timers and outgoing calls with failovers, lost responses and operators."""
import hashlib
import http.server
import json
import time

from harness.proxy import APPEND, LOG_CHECK
from harness.scenario import scenario
from harness.waiting import Failed, background, eventually, expect, poll, until

TASK_POLL = r"SELECT due_at FROM quokka_tasks"
SHARDS = 256


class Receiver(http.server.BaseHTTPRequestHandler):
    """Accepts calls, except that of the entity `pending`, which it postpones by an hour."""

    def do_POST(self):
        entity = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(503 if entity == "pending" else 200)
        self.send_header("Retry-After", "3600")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def expect_task_to_run_again(env, node, gate):
    """The replica has the task of `ann`, and lacks everything from the held statement on.

    The node polls for tasks before it can notice the failover, so it finds a task whose command is
    cached as committed.
    """
    gate.wait()
    env.stop_replication()
    gate.open()
    eventually("the number of runs before the failover", lambda: node.count("ann"), 1)
    proxy, since = node.proxy, len(node.proxy.history)
    poll(lambda: proxy.count(LOG_CHECK, since), 3)
    checks, since = proxy.hold_all(LOG_CHECK), len(proxy.history)
    env.fail_over("moved")
    poll(lambda: proxy.count(r"(DELETE FROM|INSERT INTO) .*'ann\W", since), 3)
    checks.open()
    eventually("the number of tasks", lambda: env.tasks_of("ann"), 0)
    expect("the number of runs after the failover", node.count("ann"), 1)


@scenario()
def timer_runs_again_after_a_failover_lost_its_event(env):
    node = env.node()
    node.send("pending", "schedule", {"in": "1h"})  # Keeps the node polling.
    firing = node.proxy.hold_next(APPEND + r".*'add\W")
    node.send("ann", "schedule", {"in": 0})
    expect_task_to_run_again(env, node, firing)


@scenario()
def call_is_settled_again_after_a_failover_lost_its_event(env):
    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    background(receiver.serve_forever)
    env.cleanup.callback(receiver.server_close)
    env.cleanup.callback(receiver.shutdown)
    node = env.node(settings={"calls.receiver.url": f"http://127.0.0.1:{receiver.server_port}"})
    node.send("pending", "call")  # Keeps the node polling.
    until("the call is postponed", lambda: env.number("SELECT MAX(attempts) FROM quokka_tasks"))
    claim = node.proxy.hold_next(r"UPDATE quokka_tasks SET due_at.*'ann'")
    node.send("ann", "call")
    expect_task_to_run_again(env, node, claim)


@scenario()
def timer_does_not_wait_for_the_sweep_when_the_response_to_its_append_is_lost(env):
    """A node without tasks polls only every 15 seconds, unless an append wakes it.

    Without the wake-up, a timer runs at a sweep, and the next attempt waits for a full period.
    One prompt attempt therefore shows the wake-up, and a busy machine gets several chances.
    """
    def is_idle():
        last_append = max(index for index, text in enumerate(proxy.history) if "'add" in text)
        return proxy.count(TASK_POLL, last_append)

    node = env.node()
    proxy = node.proxy
    node.send("ann", "schedule", {"in": 0})
    eventually("the number of runs", lambda: node.count("ann"), 1)
    for runs in range(2, 6):
        poll(is_idle, 3)
        lost = proxy.drop_next_response(APPEND)
        node.send("ann", "schedule", {"in": 0})
        expect("the number of lost responses", lost.hits, 1)
        if poll(lambda: node.count("ann") == runs, 5):
            return
        eventually("the number of runs", lambda: node.count("ann"), runs)
    raise Failed("every timer waited for the sweep")


def shard_of(entity):
    return int.from_bytes(hashlib.sha256(entity.encode()).digest()[:8], "big") % SHARDS


def stall_appends(node, other_than):
    """Makes further appends queue up in the node, and returns the gate that ends this.

    A node runs two append statements at a time. It stops waiting for one of a single partition,
    but not for one that several partitions share.
    """
    by_shard = {shard_of(entity): entity for entity in (f"filler{n}" for n in range(4 * SHARDS))}
    for entity in other_than:
        by_shard.pop(shard_of(entity), None)
    fillers = list(by_shard.values())
    shared = node.proxy.hold_all(APPEND + r".*'filler.*'filler")
    node.proxy.delay_all(APPEND + r".*'filler", 0.3)
    while shared.hits < 2:
        if not fillers:
            raise Failed("the node never combined appends into one statement")
        burst, fillers, hits = fillers[:8], fillers[8:], shared.hits
        lines = [json.dumps({"entity_type": "thing", "entity_id": entity, "command": "add"})
                 for entity in burst]
        sent = background(node.request, "POST", "/v1/commands", "\n".join(lines) + "\n",
                          {"Content-Type": "application/x-ndjson"})
        until("the commands are appended or held", lambda: sent.done() or shared.hits > hits)
    return shared


@scenario()
def timer_either_runs_or_is_cancelled_by_an_operator(env):
    """The timer's command and the cancellation are in different partitions, and queue together."""
    node = env.node(settings={"storage.shards": SHARDS})
    node.send("target", "put", {})
    node.send("owner", "schedule", {"in": "1h", "on": ["thing", "target"]})
    stalled = stall_appends(node, other_than=("owner", "target"))
    since = len(node.proxy.history)
    env.sql("UPDATE quokka_tasks SET due_at = UNIX_TIMESTAMP() * 1000")
    until("the node reads the timer", lambda: node.proxy.count(r"options.*quokka_tasks", since))
    cancellation = background(node.request, "DELETE", "/v1/entities/thing/owner/tasks/timer")
    # Nothing shows that both appends are queued. If they are not, the check below holds as well.
    time.sleep(1.5)
    stalled.open()
    status = cancellation.result().status
    eventually("the number of tasks", lambda: env.tasks_of("owner"), 0)
    expect("the status of the cancellation and the number of runs",
           (status, node.count("target")), (200, 0), (404, 1))
