"""Views with more than one updater, unusual server defaults, and a change of database user."""
import signal

import wire

from harness.node import VIEW_TABLE
from harness.scenario import scenario
from harness.waiting import eventually, expect, until

LOCK_WAIT_TIMEOUT = 1205


@scenario()
def running_view_is_not_shown_as_stopped_by_a_former_updater(env):
    node = env.node(view=True)
    node.send("ann", "put", {"email": "ann"})
    env.wait_for_view(node, "ann")
    former = env.node(view=True, start=False)
    former.proxy.fail_all(VIEW_TABLE, LOCK_WAIT_TIMEOUT)
    former.start()
    until("the former updater has recorded why it stopped",
          lambda: former.proxy.count(r"UPDATE \W?quokka_views\W.*reason"))
    former.kill()
    node.send("bob", "put", {"email": "bob"})
    env.wait_for_view(node, "bob")
    eventually("the status of the view",
               lambda: node.retry("GET", "/v1/views").json["views"][0]["status"], "running")


def expect_view_in_innodb(env):
    node = env.node(view=True)
    node.send("ann", "put", {"email": "ann"})
    eventually("the status of the view row", lambda: node.view_status("ann"), 200)
    formats = env.sql("SELECT DISTINCT ENGINE, ROW_FORMAT FROM information_schema.TABLES "
                      "WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'BASE TABLE'")
    expect("the formats of the tables", formats, [["InnoDB", "Dynamic"]])


@scenario(exclusive=True)
def view_tables_ignore_the_default_row_format(env):
    env.set_global("innodb_default_row_format", "compact")
    expect_view_in_innodb(env)


@scenario(exclusive=True)
def view_tables_ignore_the_default_storage_engine(env):
    env.set_global("default_storage_engine", "Aria" if env.engine == "mariadb" else "MyISAM")
    expect_view_in_innodb(env)


@scenario()
def sql_view_outlives_the_user_who_created_it(env):
    def read_sql_view():
        try:
            return env.sql("SELECT id FROM quokka_view_by_email")
        except wire.ServerError as error:
            return str(error)

    node = env.node(view=True)
    node.send("ann", "put", {"email": "ann"})
    eventually("the rows of the SQL view", read_sql_view, [["ann"]])
    successor = f"{env.schema}next"
    env.create_user(env.primary, successor)
    node.configure({"storage.url": env.url(node.proxy, successor)})
    node.signal(signal.SIGHUP)
    until("the node has reconnected", lambda: "reconnected to the database" in node.log())
    env.sql(f"DROP USER {env.schema}@'127.0.0.1'")
    eventually("the rows of the SQL view", read_sql_view, [["ann"]])
