"""After deduplication, an unreliable receiver has exactly the feed, including erasures."""

import asyncio
import json
import random
from collections.abc import Callable

import client
import model
from client import Client
from cluster import Cluster
from events import Events
from history import History, Record
from plants import plants

LISTS = ["received", "resets"]
STATEMENTS = ["UPDATE quokka_deliveries"]
PATH = "/v1/admin/deliveries"
# For each format: the events of a body, an acknowledgement, and an error inside a 200.
FORMATS = {
    "json": (lambda body: json.loads(body)["events"], "", '{"error_code":400}'),
    "jsonl": (lambda body: map(json.loads, body.splitlines()), "", "DB::Exception"),
    "kafka": (
        lambda body: [record["value"] for record in json.loads(body)["records"]],
        '{"offsets":[{"offset":0}]}',
        '{"offsets":[{"error_code":404}]}',
    ),
}


async def configure(cluster: Cluster) -> dict[str, str]:
    chance = random.Random(0)
    name = list(FORMATS)[cluster.seed % len(FORMATS)]
    events_of, acknowledgement, error = FORMATS[name]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            _, headers = client.parse_head(await reader.readuntil(b"\r\n\r\n"))
            body = await reader.readexactly(int(headers["content-length"]))
            fault = chance.choice([None] * 9 + ["refuses", "breaks", "hangs"])
            fault = None if cluster.is_stopping else fault
            if fault in (None, "breaks"):
                cluster.history.received.extend(map(summary, events_of(body)))
            if fault == "hangs":
                await reader.read()  # until the node gives up
            elif fault != "breaks":
                status = chance.choice([200, 503]) if fault else 200
                text = error if fault else acknowledgement
                head = f"HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {len(text)}"
                writer.write(f"{head}\r\n\r\n{text}".encode())
        except (OSError, EOFError):
            pass
        finally:
            writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    cluster.spawn(server.serve_forever())
    return {
        "CALLS__COPY__URL": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}",
        "CALLS__COPY__TIMEOUT": "2s",
        "DELIVERIES__COPY": f"{{to='copy',format='{name}',types={json.dumps(list(model.TYPES))}}}",
    }


def summary(event: Record) -> list[object]:
    return [client.entity_of(event), event["version"], event["command_id"], "erased" in event]


async def pending(me: Client) -> str | None:
    """Does what an operator does after the database has lost commits."""
    status, listed = await me.read(me.any_node(), PATH)
    if status != 200:
        return f"the deliveries cannot be listed: {status}"
    [delivery] = listed["deliveries"]
    if delivery["status"] == "stopped":
        me.history.resets.append(len(me.history.received))
        await me.request(me.any_node(), "POST", f"{PATH}/copy/reset?since=beginning")
    is_idle = (delivery["status"], delivery["lag_events"]) == ("running", 0)
    return None if is_idle else f"the delivery is {delivery}"


def stats(history: History, events: Events) -> dict[str, int]:
    return {"delivered": len(history.received)}


def check(history: History, events: Events, report: Callable[[str, str], None]) -> None:
    if history.resets and not history.failovers:
        report("delivery-stopped", "the delivery stopped, although there was no failover")
    # The receiver was emptied at the last reset.
    received = [tuple(one) for one in history.received[max(history.resets, default=0) :]]
    expected = set()
    for entity, found in events.by_entity.items():
        if entity in events.closed:
            expected.add((entity, found[-1].version, f" {found[-1].version}", True))
        else:
            expected |= {(entity, it.version, it.id, False) for it in found if not it.is_rejected}
    if missing := sorted(expected - set(received)):
        report("delivery-missing", f"{len(missing)} events, such as {missing[0]}")
    newest: dict[str, int] = {}
    for entity, version, command_id, is_erasure in dict.fromkeys(received):
        # A paused node may send an event long after it was lost or erased.
        same = [it for it in events.by_place.get((entity, version), []) if it.id == command_id]
        is_known = same and (is_erasure or any(not it.is_rejected for it in same))
        if not is_known and not (entity in events.ever_closed and history.failovers):
            report("delivery-phantom", f"{entity} version {version}: {command_id}")
        if version < newest.get(entity, 0) and not history.resets and entity not in events.closed:
            report("delivery-order", f"{entity} version {version} follows {newest[entity]}")
        newest[entity] = version


@plants("delivery-missing")
def erasure_not_delivered(history: History) -> None:
    history.received[:] = [one if not one[3] else history.received[0] for one in history.received]


@plants("delivery-phantom")
def invented_event(history: History) -> None:
    history.received.append(["payer/p0", 10**6, "other", False])


@plants("delivery-order")
def reversed_events(history: History) -> None:
    history.received.reverse()
    history.resets.clear()


@plants("delivery-stopped")
def stopped_without_reason(history: History) -> None:
    history.resets.append(0)
    history.failovers.clear()
