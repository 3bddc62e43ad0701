"""The commands of `truth`.

Each command has a unique amount, which identifies it in the histories even if the client generated
its id. Whether a command is accepted does not depend on the order of arrival.
"""

import random
from dataclasses import dataclass
from typing import Any

ACCOUNTS = [f"a{number}" for number in range(20)]
# Too large for a float to hold exactly, and larger than the sum of all accepted charges.
OPENING = 2**60
TOO_MUCH = 2**62
COMMANDS = 5000
# One round has 500 commands.
SINGLES, IN_BULK, BUNDLES = 410, 70, 10
WORKERS = 16

Command = dict[str, Any]


def amount_of(command: Command) -> int:
    return int(command["request"]["amount"])


@dataclass
class Step:
    """`do` is `many`, `bulk` or `bundle`."""

    do: str
    commands: list[Command]

    def for_adapter(self) -> dict[str, Any]:
        workers = {"workers": WORKERS} if self.do == "many" else {}
        return {"do": self.do, "commands": self.commands, **workers}

    def is_rejected_bundle(self) -> bool:
        return self.do == "bundle" and any(amount_of(one) >= TOO_MUCH for one in self.commands)

    def accepted(self) -> list[Command]:
        if self.is_rejected_bundle():
            return []
        return [command for command in self.commands if amount_of(command) < TOO_MUCH]


class Workload:
    def __init__(self) -> None:
        self.dice = random.Random(0)
        self.count = 0
        openings = [self.command(account, "deposit", OPENING) for account in ACCOUNTS]
        self.steps = [Step("many", openings)]
        while self.count < COMMANDS:
            self.steps.append(Step("bulk", [self.any() for _ in range(IN_BULK)]))
            self.steps += [self.transfer() for _ in range(BUNDLES)]
            singles = min(SINGLES, COMMANDS - self.count)
            self.steps.append(Step("many", [self.any() for _ in range(singles)]))

    def command(self, account: str, name: str, base: int) -> Command:
        self.count += 1
        command = {"entity_type": "account", "entity_id": account, "command": name}
        given = {"command_id": f"c-{self.count}"} if self.dice.random() < 0.5 else {}
        return {**command, **given, "request": {"amount": base + self.count}}

    def charge(self, account: str) -> Command:
        return self.command(account, "charge", TOO_MUCH if self.dice.random() < 0.2 else 0)

    def any(self) -> Command:
        account = self.dice.choice(ACCOUNTS)
        if self.dice.random() < 0.5:
            return self.charge(account)
        return self.command(account, "deposit", 0)

    def transfer(self) -> Step:
        payee, payer = self.dice.sample(ACCOUNTS, 2)
        return Step("bundle", [self.command(payee, "deposit", 0), self.charge(payer)])
