"""Carts, with one item for each product, so that changes to different products never conflict."""

from datetime import timedelta

from dynafast import WriteUncertainError
from dynafast.sessions.django import get_client

TTL = timedelta(days=30)


class Cart:
    """The cart of one user. The last change of a product wins, even if it is a removal during an outage."""

    def __init__(self, user: str) -> None:
        self._items = get_client().typed("cart/", int).sorted_map(user, ttl=TTL, overwrite=True)

    def quantities(self) -> dict[str, int]:
        """Return how many of each product the cart has."""
        return dict(self._items.items())

    def set(self, product: str, quantity: int) -> None:
        """Change the quantity of a product, or remove it if *quantity* is 0."""
        try:
            self._write(product, quantity)
        except WriteUncertainError:  # several nodes failed during the write; making the change twice does no harm
            self._write(product, quantity)

    def _write(self, product: str, quantity: int) -> None:
        if quantity:
            self._items[product] = quantity
        else:
            self._items.delete(product)

    def renew(self) -> None:
        """Keep the cart for another 30 days."""
        self._items.renew()
