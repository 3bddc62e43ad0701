"""Clients that mix the requests of all features, on the same few payers and members."""

import features
import model

CONDITIONS = ("may_pay",)


class Draw:
    """Random values for one request. The ranges are small, so that requests collide."""

    def __init__(self, me):
        random, pick = me.random, me.random.choice
        self.pick, self.nonce = pick, next(me.cluster.nonces)
        self.amount, self.ms = random.randrange(1, 40), pick([0, 150, 600, 1500, 3000])
        self.payer, self.payee = random.sample(model.PAYERS[: pick([3, 12])], 2)
        # The next guests to be erased, and the one that may be in the middle of it.
        guests = [model.guest(max(len(me.history.erasures) - 1, 0) + n) for n in range(3)]
        self.member, self.second = random.sample(model.MEMBERS + guests * 2, 2)
        self.email, self.nick = f"e{random.randrange(30)}", f"n{random.randrange(20)}"
        self.team = f"t{random.randrange(6)}"
        self.joining = {"email": self.email, "nick": pick([self.nick, None]), "team": self.team}
        self.joining["pad"] = "x" * pick([0, 0, 0, 5000])
        self.payout = {"amount": self.amount, "nonce": self.nonce}
        self.hold = {**self.payout, "ms": self.ms, "name": pick(["hold_a", "hold_b"])}
        self.promise = {**self.payout, "ms": self.ms, "to": model.id_of(self.payee)}


def choose(me):
    draw = Draw(me)
    weights, requests = zip(*(one for hook in features.hooks("requests") for one in hook(draw)))
    [request] = me.random.choices(requests, weights)
    return [
        [*command, None, None] if command[1] in CONDITIONS else me.draft(*command)
        for command in request
    ]


async def client(me):
    acknowledged = []
    while not me.cluster.is_stopping:
        if acknowledged and me.random.random() < 0.08:  # a recent one, or one that may be archived
            commands = me.random.choice(acknowledged[-me.random.choice([3, 100_000]) :])
        else:
            commands = choose(me)
        if (await me.submit(commands, me.random.choice([1.0, 3.0, 5.0, 5.0]))).kind == "yes":
            acknowledged.append(commands)
        await me.pause(0.08)


CLIENTS = {client: 10}
