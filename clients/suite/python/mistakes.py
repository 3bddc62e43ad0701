"""Mistakes that the type checker must find. Never run: an unused `ignore` is an error."""

from typing import assert_type

from clients import awkward
from clients.suite import AccountChargeResponse, AccountState, Answer, Client, QuokkaError


def mistakes(quokka: Client) -> None:
    alice = quokka.account("alice")
    alice.charge({"amount": "30"})  # type: ignore[typeddict-item]
    alice.charge({})  # type: ignore[typeddict-item]
    alice.charge()  # type: ignore[call-arg]
    alice.charge({"amount": 30})["balanse"]  # type: ignore[typeddict-item]
    alice.peek(id="it has none")  # type: ignore[call-arg]
    alice.charge({"amount": 30}, id=None)  # type: ignore[arg-type]
    alice.commands.charge({})  # type: ignore[call-overload]
    alice.commands.charge({}, taking={"/amount": (0, "/balance")})
    alice.get().state  # type: ignore[union-attr]
    quokka.views.account_by_owner.query({"onwer": "bob"})  # type: ignore[arg-type]
    quokka.views.account_by_owner.query({"balance": "10"})  # type: ignore[arg-type]


def types_are_kept(quokka: Client) -> None:
    charge = quokka.account("alice").commands.charge({"amount": 30})
    assert_type(quokka.send(charge).response, AccountChargeResponse)
    assert_type(quokka.bulk([charge])[0], Answer[AccountChargeResponse] | QuokkaError)
    assert_type(next(quokka.follow()).events[0]["state"], AccountState | None)
    assert_type(next(quokka.views.account_by_owner.groups()).sum["balance"], int | None)


def plain_names(quokka: awkward.Client) -> tuple[awkward.Event, awkward.Page, awkward.Document]:
    return quokka.event("a"), quokka.page("a"), quokka.document("a")
