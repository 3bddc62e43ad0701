"""Each outgoing HTTP call comes from an event, and keeps one id over all attempts and failovers."""

import asyncio
import collections
import json
import random

import client
import model
from history import Record
from plants import plants

LISTS = ["calls"]


async def configure(cluster):
    provider = Provider(cluster)
    server = await asyncio.start_server(provider.serve, "127.0.0.1", 0)
    cluster.spawn(server.serve_forever())
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    settings = {"URL": url, "TIMEOUT": "1s", "METHODS": "POST,PUT"}
    return {f"CALLS__PROVIDER__{name}": value for name, value in settings.items()}


class Provider:
    """Receives the calls, and records every attempt."""

    def __init__(self, cluster):
        self.cluster, self.attempts = cluster, collections.Counter()

    def decide(self, call_id):
        """The first attempt may fail. A declined call succeeds once the run is stopping."""
        chance = random.Random(call_id)
        status = chance.choice([200, 200, 200, 402])
        failure = chance.choice([None] * 12 + [500, "silent", "broken"])
        self.attempts[call_id] += 1
        if self.attempts[call_id] == 1:
            return failure or status
        if self.attempts[call_id] == 2 and failure == "silent":
            return 409  # the first attempt is still in progress
        return 200 if self.cluster.is_stopping else status

    async def serve(self, reader, writer):
        try:
            line, headers = client.parse_head(await reader.readuntil(b"\r\n\r\n"))
            body = json.loads(await reader.readexactly(int(headers["content-length"])))
            call_id, version = headers["webhook-id"], int(headers["quokka-version"])
            status = self.decide(call_id)
            head = [*line.split()[:2], headers.get("x-nonce")]
            self.cluster.history.calls.append(
                Record(id=call_id, version=version, body=body, status=status, head=head)
            )
            if status == "silent":
                await reader.read()  # until the node gives up
            elif status != "broken":
                text = json.dumps({"id": call_id, "nick": f"n{body['nonce'] % 20}"})
                head = f"HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {len(text)}"
                writer.write(f"{head}\r\n\r\n{text}".encode())
        except (OSError, EOFError):
            pass
        finally:
            writer.close()


async def begin(me):
    await me.do(model.PAYERS[0], "payout", {"amount": 1, "nonce": 0})


def requests(draw):
    return [
        (3, [(draw.payer, "payout", draw.payout)]),
        (2, [(draw.member, "apply", {"nonce": draw.nonce})]),
    ]


def stats(history, events):
    return {"calls": len({call.id for call in history.calls})}


def identity(version, body):
    return version, json.dumps(body, sort_keys=True)


def tasks_of(events, option):
    """The tasks with this option that the events have set, each with its event."""
    return [
        (event, options)
        for event in events
        for options in (event.tasks or {}).values()
        if options and option in options
    ]


def check(history, events, report):
    final, lost = (
        {identity(event.version, options.body) for event, options in tasks_of(some, "to")}
        for some in (events.last, events.lost)
    )
    repeated = {
        options.request.nonce
        for option in ("every", "cron")
        for _, options in tasks_of(events.last + events.lost, option)
    }
    ids, origins, runs = (collections.defaultdict(set) for _ in range(3))
    for call in history.calls:
        body, made = call.body, identity(call.version, call.body)
        if made not in final and made not in lost:
            report("call-without-event", str(call))
        with_options = ["PUT", f"/?nonce={body.nonce}", str(body.nonce)]
        if call.head != (with_options if body.name == "apply" else ["POST", "/", None]):
            report("call-options", str(call))
        origin = (body.entity, body.name, body.nonce)
        ids[(*origin, body.planned if body.nonce in repeated else None)].add(call.id)
        origins[call.id].add(origin)
        if made in final:
            runs[call.id].add(made[1])
    for rule, groups in (("call-two-ids", ids), ("calls-one-id", origins), ("calls-one-id", runs)):
        for key, group in groups.items():
            if len(group) > 1:
                report(rule, f"{key}: {group}")


@plants("call-without-event")
def invented_call(history):
    history.calls[0].version += 1


@plants("call-options")
def other_method(history):
    history.calls[0].head[0] = "GET"


@plants("call-two-ids")
def retry_with_new_id(history):
    history.calls.append(Record(history.calls[0], id="other"))


@plants("calls-one-id")
def shared_id(history):
    for call in history.calls:
        call.id = "same"
