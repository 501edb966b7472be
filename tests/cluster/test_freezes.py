"""A real node that wakes from a freeze drops the commands of Redis clients that have given up."""

import socket
import sys
import time

import pytest

from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster

FROZEN_S = 0.8


def connect(node):
    address = parse_address(node.resp)
    return socket.create_connection((address.host, address.port), timeout=30)


@pytest.mark.parametrize("kind", ["reactor", "streams"] if sys.platform == "linux" else ["streams"])
def test_only_the_clients_that_still_wait_are_served_after_a_freeze(kind):
    with Cluster(1, partitions=8, options=["--sockets", kind, "--resp", "127.0.0.1:0"]) as cluster:
        node = cluster.nodes[0]
        with connect(node) as patient, connect(node) as impatient:
            for connection in (patient, impatient):
                connection.sendall(b"PING\r\n")
                assert connection.recv(100) == b"+PONG\r\n"
            node.pause()
            time.sleep(FROZEN_S)
            impatient.sendall(b"SET old given-up\r\n")
            impatient.close()
            with connect(node) as unaccepted:
                unaccepted.sendall(b"SET new given-up\r\n")
            patient.sendall(b"SET kept value\r\n")
            node.resume()
            assert patient.recv(100) == b"+OK\r\n"
            patient.sendall(b"EXISTS old new\r\n")
            assert patient.recv(100) == b":0\r\n"
