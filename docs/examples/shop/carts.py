"""Carts, with one item for each product, so that changes to different products never conflict."""

from datetime import timedelta

from dynafast import WriteUncertainError
from dynafast.sessions.django import get_client

TTL = timedelta(days=30)


class Cart:
    """The cart of one user."""

    def __init__(self, user: str) -> None:
        self._items = get_client().typed("cart/", int).sorted_map(user, ttl=TTL)

    def quantities(self) -> dict[str, int]:
        """Return how many of each product the cart has."""
        return {product: quantity for product, quantity in self._items.items() if quantity}

    def set(self, product: str, quantity: int) -> None:
        """Change the quantity of a product. The last change wins.

        A removal stores 0. A delete would remove only what it can read, and during a partition that may not be all.
        """
        try:
            self._items[product] = quantity
        except WriteUncertainError:  # several nodes failed during the write; setting a quantity twice does no harm
            self._items[product] = quantity

    def renew(self) -> None:
        """Keep the cart for another 30 days."""
        self._items.renew()
