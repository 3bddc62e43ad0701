"""Two-phase commits on Vitess."""
from harness.scenario import scenario
from harness.servers import Session, Vitess
from harness.waiting import background, eventually, expect, until


@scenario(engines=["vitess"])
def bundle_stays_atomic_when_a_vttablet_is_killed_between_the_phases(env):
    """MySQL rolls back the prepared half when its vttablet dies, and the new vttablet redoes it.
    An append that was waiting for the locks of that half must not take its event id."""
    vitess = Vitess(env.directory)
    env.cleanup.callback(vitess.run, "stop")
    vitess.run("start", str(vitess.port))
    node, other = (env.node(url=vitess.url, settings={"storage.shards": 4}) for _ in range(2))
    for number in range(8):
        node.send(f"account{number}", "add", {"amount": 100})
    [[source]], [[target]] = (vitess.sql(shard, "SELECT MIN(entity_id) FROM vt_quokka.thing")
                              for shard in ("-80", "80-"))
    eventually("the status of a bundle", lambda: node.transfer(source, target, 0).status, 200)
    other.send(target, "add", {"amount": 0})

    def count(shard, table):
        return int(vitess.sql(shard, f"SELECT COUNT(*) FROM {table}")[0][0])

    # The first shard records the decision to commit. The trigger holds that until the session ends.
    with Session(vitess.directory / "-80") as gate:
        gate.run("SELECT GET_LOCK('decision', 0)",
                 "CREATE TRIGGER _vt.gate BEFORE UPDATE ON _vt.dt_state FOR EACH ROW "
                 "SET @gate = GET_LOCK('decision', 600) + RELEASE_LOCK('decision')")
        bundle = background(node.transfer, source, target, 30, "transfer")
        until("the second half is prepared", lambda: count("80-", "_vt.redo_state"))
        competitor = background(other.send, target, "add", {"amount": 0})
        until("an append waits for the prepared half",
              lambda: count("80-", "performance_schema.data_lock_waits"))
        vitess.run("crash", "80-/vttablet")
    vitess.run("restart", "80-/vttablet")
    bundle.result().expect("the bundle", 200, 503, 504)
    competitor.result()
    eventually("the status of the retry",
               lambda: node.transfer(source, target, 30, "transfer").status, 200)
    expect("the counts", (other.count(source), other.count(target)), (70, 130))
    node.verify()
