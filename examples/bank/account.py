"""The state and the rules of an account, independent of how events are stored. Amounts are in cents."""

from dataclasses import dataclass


class Refused(Exception):
    """An operation that the rules of the bank forbid."""


@dataclass
class Account:
    """The state that results from the events of an account."""

    is_open: bool = False
    balance: int = 0

    def after(self, event):
        """The state after one more event; `event` has a type and data."""
        return Account(self.is_open or event["type"] == "AccountOpened", self.balance + change(event))


def change(event):
    """The amount by which an event changes the balance."""
    amount = event["data"].get("amount", 0)
    return {
        "AccountOpened": 0,
        "MoneyDeposited": amount,
        "MoneyWithdrawn": -amount,
        "TransferReceived": amount,
        "TransferSent": -amount,
        # A correction contains the difference between the recorded amount and the true amount.
        "DepositCorrected": amount,
    }[event["type"]]


# Commands: each takes a state, and returns a new event or refuses the operation.


def open_account(account, owner):
    if account.is_open:
        raise Refused("the account is open already")
    return {"type": "AccountOpened", "data": {"owner": owner}}


def deposit(account, amount):
    _check(account, amount)
    return {"type": "MoneyDeposited", "data": {"amount": amount}}


def withdraw(account, amount):
    _check(account, amount)
    _check_funds(account, amount)
    return {"type": "MoneyWithdrawn", "data": {"amount": amount}}


def transfer(sender, receiver, sent_from, sent_to, amount, number):
    """One event for each of the two accounts."""
    _check(sender, amount)
    _check(receiver, amount)
    _check_funds(sender, amount)
    return (
        {"type": "TransferSent", "data": {"amount": amount, "transfer": number, "to": sent_to}},
        {"type": "TransferReceived", "data": {"amount": amount, "transfer": number, "from": sent_from}},
    )


def correct_deposit(account, wrong, right_amount):
    """`wrong`: the deposit event that has the wrong amount."""
    difference = right_amount - wrong["data"]["amount"]
    if account.balance + difference < 0:
        raise Refused("the correction would overdraw the account")
    return {"type": "DepositCorrected", "data": {"amount": difference, "corrects": wrong["id"]}, "time": wrong["time"]}


def _check(account, amount):
    if not account.is_open:
        raise Refused("the account does not exist")
    if amount <= 0:
        raise Refused("the amount must be positive")


def _check_funds(account, amount):
    if account.balance < amount:
        raise Refused(f"there are {account.balance / 100:.2f} in the account, not {amount / 100:.2f}")
