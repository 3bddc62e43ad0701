"""An acknowledged webhook has an event, and a forged one has none.

Each delivery opens a wallet, so `log` checks its state, and that it runs only once.
"""

import asyncio
import hashlib
import hmac
import json
import time
from collections.abc import Callable

from client import Client
from events import Events
from history import History, Record
from plants import plants

LISTS = ["deliveries"]
STATEMENTS = ["'hook bank "]
SECRET = "whsec_torture"


async def configure(cluster: object) -> dict[str, str]:
    return {"HOOKS__BANK": f"{{verify='stripe',secret='{SECRET}',run='wallet.notice'}}"}


async def deliver(me: Client, delivery: str, secret: str = SECRET) -> None:
    # Like a real sender's, the attempts of a delivery differ.
    body = json.dumps({"id": delivery, "amount": 3, "attempt": me.new_id()}).encode()
    now = int(time.time())
    signature = hmac.new(secret.encode(), f"{now}.".encode() + body, hashlib.sha256).hexdigest()
    headers, began = [("Stripe-Signature", f"t={now},v1={signature}")], me.history.now()
    status, *_ = await me.request(me.any_node(), "POST", "/v1/hooks/bank", body, headers)
    me.history.deliveries.append(
        Record(id=delivery, status=status, began=began, is_forged=secret != SECRET)
    )


async def begin(me: Client) -> None:
    await deliver(me, "h0")
    await deliver(me, "forged", "whsec_guessed")


async def sender(me: Client) -> None:
    """All senders count alike, so they repeat each other's deliveries, also concurrently."""
    newest = 0
    while not me.cluster.is_stopping:
        newest += 1
        await deliver(me, f"h{newest}")
        await deliver(me, f"h{me.random.randrange(newest)}")
        if me.random.random() < 0.1:
            await deliver(me, "forged", "whsec_guessed")
        await asyncio.sleep(0.5)


CLIENTS = {sender: 2}


def stats(history: History, events: Events) -> dict[str, int]:
    return {"webhooks": sum(event.command == "notice" for event in events.last)}


def check(history: History, events: Events, report: Callable[[str, str], None]) -> None:
    for attempt in history.deliveries:
        found = events.by_command.get((f"wallet/{attempt.id}", f"hook bank {attempt.id}"), [])
        if attempt.is_forged:
            if found or attempt.status not in (0, 401, 503):
                report("webhook-forged", f"{attempt} has {len(found)} events")
        elif attempt.status == 200:
            # Once all nodes know of a loss, a repeated delivery must be recorded again.
            if not any(not it.failover or attempt.began < it.failover.known_at() for it in found):
                report("webhook-lost", f"{attempt} has no event")
        elif attempt.status not in (0, 503, 504):
            report("webhook-refused", str(attempt))


@plants("webhook-lost")
def acknowledged_without_event(history: History) -> None:
    history.deliveries.append(Record(id="other", status=200, began=0))


@plants("webhook-forged")
def forged_with_event(history: History) -> None:
    history.deliveries.append(Record(id="h0", status=401, is_forged=True))


@plants("webhook-refused")
def duplicate_refused(history: History) -> None:
    history.deliveries.append(Record(id="h0", status=409))
