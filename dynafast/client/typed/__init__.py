"""Typed views: `Client.typed`. `values` converts keys and values, and `aio` wraps the client's methods with it."""
