"""What a type checker must find. It is never run: an `ignore` that is not needed is an error."""

from typing import assert_type

from clients.suite import AccountChargeResponse, AccountState, Answer, Client, QuokkaError


def mistakes(quokka: Client) -> None:
    alice = quokka.account("alice")
    alice.charge({"amount": "30"})  # type: ignore[typeddict-item]
    alice.charge({})  # type: ignore[typeddict-item]
    alice.charge()  # type: ignore[call-arg]
    alice.charge({"amount": 30})["balanse"]  # type: ignore[typeddict-item]
    alice.peek(id="it has none")  # type: ignore[call-arg]
    alice.get().state  # type: ignore[union-attr]
    quokka.views.account_by_owner.query({"onwer": "bob"})  # type: ignore[arg-type]
    quokka.views.account_by_owner.query({"balance": "10"})  # type: ignore[arg-type]


def types_are_kept(quokka: Client) -> None:
    charge = quokka.account("alice").commands.charge({"amount": 30})
    assert_type(quokka.send(charge).response, AccountChargeResponse)
    assert_type(quokka.bulk([charge])[0], Answer[AccountChargeResponse] | QuokkaError)
    assert_type(next(quokka.follow()).events[0]["state"], AccountState | None)
