"""Addresses at which no node listens."""

import socket

import pytest


@pytest.fixture
def down():
    """An address that refuses connections."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{closed.getsockname()[1]}"
