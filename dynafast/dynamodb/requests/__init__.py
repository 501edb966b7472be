"""The operations on items: what a request means, from its validation to its response."""
