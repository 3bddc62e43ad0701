"""Archives events continuously. The checks of the other features cover archived events."""

import json

import model

LISTS = ["archived"]
STATEMENTS = ["INTO `?quokka_archive_files", "DELETE .*`(account|payer|member)`"]


async def configure(cluster):
    (cluster.place / "archive").mkdir()
    return {
        "ARCHIVE__URL": f"file://{cluster.place}/archive",
        "ARCHIVE__AFTER": cluster.random.choice(["1s", "3s"]) if not cluster.is_calm else "0s",
        # The damage after a calm run must stay in the tables.
        "ARCHIVE__EVERY": "1day" if cluster.is_calm else "5s",
    }


async def archived(engine):
    rows = await engine.rows(
        "SELECT last_event - first_event + 1 FROM quokka_archive_files "
        f"WHERE entity_type IN {model.TYPES} AND last_event > 0"
    )
    return [int(count) for [count] in rows]


async def run_archive(me):
    node = me.any_node()
    # The archive run continues if the caller disconnects.
    timeout = 600 if me.cluster.is_calm else 2
    await me.request(node, "POST", "/v1/admin/archive/run", timeout=timeout)
    status, text, _ = await me.request(node, "GET", "/v1/admin/archive/files")
    return status == 200 and bool(json.loads(text)["files"])


ACTIONS = {run_archive: 8}


async def observe(me):
    me.history.archived[:] = await archived(me.cluster.engine)


def stats(history, events):
    return {"archived": sum(history.archived)}
