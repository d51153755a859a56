"""The port to a payment provider, which takes money for storage credits. So far there is only a mock."""

from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Protocol

from wormfs.core.errors import PaymentError


class PaymentProvider(Protocol):
    """Takes money."""

    @property
    def name(self) -> str:
        """As in the setting `hosting.payment_provider`."""

    async def charge(self, key: str, units: int, card_token: str) -> str:
        """Take the price of so many units, and return the receipt: one line that names the payment.

        A master may die before it books the payment, and the buyer then asks again. So a second call with
        the same `key` and `units` must take nothing, and return the same receipt.
        Raises PaymentError if the payment is declined; UnavailableError.
        """


class MockProvider:
    """Takes no money, so it makes credits out of nothing. For tests and demos."""

    name = "mock"
    DECLINED = "declined"

    async def charge(self, key: str, units: int, card_token: str) -> str:
        """As PaymentProvider. Declines the card token `declined`, and no other."""
        if card_token == self.DECLINED:
            raise PaymentError("the provider declined the payment, and nothing is booked: use another card")
        return f"mock-{sha256(f'{key} {units}'.encode()).hexdigest()[:24]}"


PROVIDERS: Mapping[str, Callable[[], PaymentProvider]] = {MockProvider.name: MockProvider}
"""By the value of the setting `hosting.payment_provider`."""
