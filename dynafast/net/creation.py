"""Creates a cluster in a data directory without serving it, so that every node can run with ``--join``."""

import socket
from functools import partial

import trio

from dynafast.config import Settings, default_name
from dynafast.core.cluster import identity
from dynafast.errors import ConfigError
from dynafast.net.credentials import load_credentials
from dynafast.net.logs import configure_logging
from dynafast.net.roster import Member, refuse_workers_folder
from dynafast.net.start import create_cluster
from dynafast.net.workers import count_workers, open_roster
from dynafast.protocol.address import is_loopback
from dynafast.storage.rocks import RocksStore


def initialise(settings: Settings) -> bytes:
    """Make the node of *settings*, or its first worker, the only member of a new cluster. Return the cluster's id.

    Raises:
        ConfigError: a setting is bad, or the data directory or a seed belongs to a cluster already.
        StoreError: the store could not be opened.
    """
    configure_logging()
    node = settings.node
    if node.replace is not None:
        raise ConfigError("--replace is for an existing cluster, and init creates a new one: use dynafast serve")
    # `serve` would refuse these settings, but only after the cluster has been created.
    if node.certs is None and not node.trusted_network and not is_loopback((node.advertise or node.listen).host):
        raise ConfigError(
            f"anyone who reaches {(node.advertise or node.listen).host} could read and write all data.\n"
            "Give the node certificates (dynafast certs create, then --certs DIR), or add --trusted-network"
        )
    if node.workers is None:
        refuse_workers_folder(node.data)
        return _create(settings)
    roster = open_roster(settings)
    if roster.members:
        raise ConfigError(f"{node.data} already belongs to a cluster: start it with dynafast serve")
    count = count_workers(settings, roster)
    with roster.locked():
        roster.save()
        cluster = _create(settings.for_worker(0, name=roster.name, host=roster.host, count=count))
        roster.members[0] = Member()
        roster.save()
    return cluster


def _create(settings: Settings) -> bytes:
    node = settings.node
    keys = load_credentials(node.certs, trusted=node.trusted_network)
    name = node.name or default_name(socket.gethostname(), node.listen.port)
    # `serve` records the real address at every start; until then, any valid port stands for port 0.
    address = node.advertised(node.listen.port or 1)
    store = RocksStore(node.data)
    clean = store.was_clean  # a refusal must not hide an earlier crash
    try:
        start = trio.run(partial(create_cluster, settings, store, name=name, address=address, keys=keys))
        if keys is not None:
            identity.protect(store)
        clean = True
    finally:
        store.close(clean=clean)
    return start.identity.facts.cluster
