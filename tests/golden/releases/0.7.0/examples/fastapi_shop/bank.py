"""Stands in for the library of a payment provider. A repeated idempotency key has no effect."""

payments: dict[str, int] = {}  # the cents of each payment
refunds: dict[str, str] = {}  # the payment of each refund


class Declined(Exception):
    """The bank refuses a card."""


def charge(card: str, cents: int, *, idempotency_key: str) -> str:
    """Take money from a card, and return the id of the payment."""
    if card == "expired":
        raise Declined("the card has expired")
    payments.setdefault(payment := f"payment-{idempotency_key}", cents)
    return payment


def refund(payment: str, *, idempotency_key: str) -> None:
    """Give the money of a payment back."""
    refunds.setdefault(idempotency_key, payment)
