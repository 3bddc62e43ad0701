"""Erasure together with the archive, views, crashes and failovers."""
from harness.node import THING, UNIQUE, VIEW_TABLE, VIEW_WRITE
from harness.proxy import APPEND
from harness.scenario import scenario
from harness.waiting import background, eventually, expect, until

EMAIL = "ann@example.com"
CLOSING_EVENT = APPEND + r".*'ERASED\W"  # Quotes are escaped in the call of a procedure.


def archiving_node(env, after):
    url = f"file://{env.directory}/archive"
    (env.directory / "archive").mkdir()
    return env.node(view=True, settings={
        "archive.url": url, "archive.after": after, "archive.every": "1day"})


def erase_during_archive_run(env, node):
    """The archive runs after the closing event, and before the next step of the erasure."""
    env.wait_for_view(node, EMAIL)
    closing = node.proxy.hold_next(CLOSING_EVENT)
    erasure = background(node.erase, "ann")
    closing.wait()
    next_step = node.proxy.hold_next(r"entity_id\W? = 'ann'")
    closing.open()
    next_step.wait()
    node.run_archive()
    next_step.open()
    erasure.result().expect("the erasure", 200)


@scenario()
def erasure_removes_view_rows_while_the_archive_runs(env):
    node = archiving_node(env, after="0s")
    node.send("ann", "put", {"email": EMAIL})
    erase_during_archive_run(env, node)
    expect("the status of the view row", node.view_status(EMAIL), 404)
    node.verify()


@scenario()
def erasure_of_a_large_document_keeps_the_feed_readable_while_the_archive_runs(env):
    """The full state is old enough to be archived, and the patch that builds on it is not."""
    node = archiving_node(env, after="1h")
    node.send("ann", "put", {"email": EMAIL, "text": "x" * 5000})
    node.send("ann", "add")
    expect("the number of patches", env.number("SELECT COUNT(state_base) FROM thing"), 1)
    env.sql("UPDATE thing SET committed_at = committed_at - INTERVAL 1 DAY WHERE version = 1")
    erase_during_archive_run(env, node)
    node.restart()
    node.retry("GET", "/v1/feed").expect("reading the feed", 200)
    eventually("the status of the view row", lambda: node.view_status(EMAIL), 404)
    node.verify()


@scenario()
def erasure_is_finished_by_another_node_after_a_crash(env):
    crashing, survivor = (env.node(code=THING + UNIQUE, view=True) for _ in range(2))
    crashing.send("ann", "put", {"email": EMAIL})
    crashing.send("ann", "schedule", {"in": "1h"})
    env.wait_for_view(survivor, EMAIL)
    closing = crashing.proxy.hold_next(CLOSING_EVENT)
    background(crashing.erase, "ann")
    closing.wait()
    crashing.kill()
    closing.deliver()

    survivor.read("ann").expect("reading the entity", 410)
    eventually("the status of the view row", lambda: survivor.view_status(EMAIL), 404)
    eventually("the number of tasks", lambda: env.tasks_of("ann"), 0)
    with_email = f"SELECT COUNT(*) FROM thing WHERE CONCAT_WS('', request, state) LIKE '%{EMAIL}%'"
    eventually("the number of events with the address", lambda: env.number(with_email), 0)
    eventually("the number of unique values",
               lambda: env.number("SELECT COUNT(*) FROM quokka_unique"), 0)
    survivor.verify()


def erase_behind_stalled_updater(env, statement):
    """One updater has read an event of the entity, and stalls at a statement. Another node takes
    over the view and erases the entity."""
    stalled = env.node(view=True)
    gate = stalled.proxy.hold_next(statement + f".*{EMAIL}")
    stalled.send("ann", "put", {"email": EMAIL})
    gate.wait()
    other = env.node(view=True)
    env.wait_for_view(other, EMAIL)
    other.erase("ann").expect("the erasure", 200)
    expect("the status of the view row", other.view_status(EMAIL), 404)
    return stalled, gate, other


@scenario()
def erased_entity_stays_out_of_views_when_a_stalled_updater_resumes(env):
    stalled, gate, other = erase_behind_stalled_updater(env, f"SELECT .*{VIEW_TABLE}")
    other.kill()
    gate.deliver()
    # Only the stalled updater is left, and it applies events in order.
    stalled.send("bob", "put", {"email": "bob"})
    eventually("the status of a later view row", lambda: stalled.view_status("bob"), 200)
    eventually("the status of the erased view row", lambda: stalled.view_status(EMAIL), 404)


@scenario()
def erased_entity_stays_out_of_views_when_a_write_of_a_dead_updater_arrives(env):
    stalled, gate, other = erase_behind_stalled_updater(env, VIEW_WRITE)
    stalled.kill()
    gate.deliver()
    eventually("the status of the erased view row", lambda: other.view_status(EMAIL), 404)


@scenario()
def erasure_succeeds_after_stale_view_offsets_arrive(env):
    """An offset write arrives after its sender has abandoned it and stored newer offsets."""
    node = env.node(view=True)
    stale = node.proxy.hold_next(r"INSERT INTO \W?quokka_views_offsets")
    node.send("ann", "put", {"email": EMAIL})
    stale.wait()
    stale.disconnect()
    node.send("bob", "put", {"email": "bob"})
    env.wait_for_view(node, "bob")
    stale.deliver()
    node.retry("DELETE", "/v1/entities/thing/ann").expect("the erasure", 200)


def lose_erasure_of_archived_events(env, node_is="running"):
    """A failover loses the erasure, but the events stay removed from the archive files. Those
    events were the only evidence that the entity has a row in the view."""
    node = archiving_node(env, after="0s")
    node.send("ann", "put", {"email": EMAIL})
    node.send("ann", "add", key="archived")
    node.send("ann", "put", {"email": None})
    env.wait_for_view(node, EMAIL)
    node.run_archive()
    expect("the number of events in the table", env.number("SELECT COUNT(*) FROM thing"), 1)
    env.stop_replication()
    node.erase("ann").expect("the erasure", 200)
    if node_is == "restarted":  # As when a backup is restored.
        node.kill()
    env.fail_over()
    return node if node_is == "running" else node.start()


@scenario(node_is=("running", "restarted"))
def lost_erasure_is_redone_and_no_archived_command_runs_twice(env, node_is):
    node = lose_erasure_of_archived_events(env, node_is)

    def is_rejected():
        retry = node.attempt("ann", "add", key="archived")
        retry.expect("the retry of an archived command", 200, 410, 503, 504)
        if retry.status == 200:
            expect("the response to an archived command", retry.json["response"], {"count": 1})
        return retry.status == 410

    until("the entity rejects commands", is_rejected)
    eventually("the status of the entity", lambda: node.read("ann").status, 410)
    eventually("the status of the view row", lambda: node.view_status(EMAIL), 404)
    node.verify()


@scenario()
def lost_erasure_is_redone_without_any_request(env):
    node = lose_erasure_of_archived_events(env)
    closing_events = "SELECT COUNT(*) FROM thing WHERE command_name = 'ERASED'"
    until("the entity is closed again", lambda: env.number(closing_events))
    node.read("ann").expect("reading the entity", 410)
    eventually("the status of the view row", lambda: node.view_status(EMAIL), 404)


@scenario()
def repeating_a_lost_erasure_removes_view_rows_of_archived_events(env):
    node = lose_erasure_of_archived_events(env)
    until("the node notices the loss", node.went_back_total)
    node.retry("DELETE", "/v1/entities/thing/ann").expect("the second erasure", 200)
    eventually("the status of the view row", lambda: node.view_status(EMAIL), 404)
