"""A fake payment provider. A call that repeats an idempotency key has no effect."""

payments: dict[str, int] = {}  # the amount of each payment, in cents
references: dict[str, str] = {}  # the payment for each reference of the shop
refunds: dict[str, str] = {}  # the payment of each refund


class Declined(Exception):
    """The bank declined the card."""


def charge(card: str, cents: int, *, reference: str, idempotency_key: str) -> str:
    """Charge a card, and return the payment ID."""
    if card == "expired":
        raise Declined("the card has expired")
    payments.setdefault(payment := f"payment-{idempotency_key}", cents)
    references[reference] = payment
    return payment


def find_payment(reference: str) -> str | None:
    """Return the ID of the payment with this reference, if there is one."""
    return references.get(reference)


def refund(payment: str, *, idempotency_key: str) -> None:
    """Refund a payment."""
    refunds.setdefault(idempotency_key, payment)
