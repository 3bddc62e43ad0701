"""Checks a client's results against the entity histories, which are read without the client."""

from typing import Any

from .patterns import Matcher
from .report import Failure, expect, shown
from .workload import TOO_MUCH, Command, Step, amount_of


class Audit:
    def __init__(self, histories: dict[str, list[Any]]) -> None:
        """Fails if a command was applied twice or a history is inconsistent."""
        self.histories = histories
        self.matcher = Matcher()
        # Keyed by amount. Each event is removed when its command is found.
        self.events: dict[int, Any] = {}
        self.last: dict[str, dict[str, Any]] = {}
        self.replayed = 0
        for account, history in histories.items():
            balance = 0
            for version, event in enumerate(history, start=1):
                amount = amount_of(event)
                if amount in self.events:
                    first = shown(self.events[amount])
                    raise Failure(f"a command was applied twice:\n  {first}\n  {shown(event)}")
                self.events[amount] = {"entity_id": account, **event}
                wanted: dict[str, Any] = {"version": version, "rejected": amount >= TOO_MUCH}
                if amount < TOO_MUCH:
                    balance += amount if event["command"] == "deposit" else -amount
                    wanted["response"] = {"balance": balance}
                self.matcher.expect(f"the history of {account}", wanted, event)
            self.last[account] = {"version": len(history), "state": {"balance": balance}}

    def check_steps(self, steps: list[tuple[Step, dict[str, Any]]]) -> None:
        for step, seen in steps:
            if step.is_rejected_bundle():
                # A rejected bundle is not recorded, so after a cut its outcome can be unknown.
                is_unknown = seen.get("error") == "Unknown"
                wanted = {} if is_unknown else {"error": "Rejected", "index": 1}
                self.matcher.expect(f"the bundle {shown(step.commands)}", wanted, seen)
                continue
            self.matcher.expect(f"a step `{step.do}`", {"error": None, "returns": "*"}, seen)
            results = seen["returns"]
            if step.do == "bundle":
                results = [{"returns": answer} for answer in results["results"]]
            expect(f"the number of results of `{step.do}`", len(step.commands), len(results))
            for command, outcome in zip(step.commands, results, strict=True):
                self.check_command(command, outcome)
        expect("events without a matching command", [], list(self.events.values()))

    def check_command(self, command: Command, outcome: dict[str, Any]) -> None:
        event = self.events.pop(amount_of(command), None)
        if event is None:
            raise Failure(f"{shown(command)} was never applied, but got {shown(outcome)}")
        sent = {name: value for name, value in command.items() if name != "entity_type"}
        self.matcher.expect("the event of a command", sent, event)
        if event["rejected"]:
            held = [{**command, "command_id": event["command_id"]}]
            wanted = {"error": "Rejected", **event["response"], "commands": held}
        else:
            answer = {"version": event["version"], "response": event["response"], "token": "*"}
            wanted = {"error": None, "returns": answer}
        self.matcher.expect(f"the response to {shown(command)}", wanted, outcome)
        if not event["rejected"] and outcome["returns"].get("replayed"):
            self.replayed += 1

    def check_follower(self, events: list[Any]) -> None:
        for account, history in self.histories.items():
            wanted = [
                {"version": event["version"], "state": event["response"]}
                for event in history
                if not event["rejected"]
            ]
            seen = [event for event in events if event["entity_id"] == account]
            self.matcher.expect(f"what the follower saw of {account}", wanted, seen)

    def check_balances(self, documents: dict[str, Any], rows: list[Any]) -> None:
        """`documents` come from `get`; `rows` come from the view, highest balance first."""
        self.matcher.expect("the accounts", self.last, documents)
        richest = sorted(self.last.items(), key=lambda item: -item[1]["state"]["balance"])
        wanted = [{"key": account, **last["state"]} for account, last in richest]
        self.matcher.expect("the view", wanted, rows)
