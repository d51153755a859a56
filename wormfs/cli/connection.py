"""How commands reach a cluster: the options that name it, and a master that is older than they are."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import trio

from wormfs.client.calls import (
    Target,
)
from wormfs.client.renewal import show_identity
from wormfs.core.errors import NotSupportedError, ProtocolError
from wormfs.fs.nearby import find_again
from wormfs.settings.client import ClientConfig, load_client_config
from wormfs.system.retry import retry

_PAUSE_S = 0.5


def add_cluster_options(parser: argparse.ArgumentParser) -> None:
    """Give a command `--cluster` and `--config`."""
    group = parser.add_argument_group(
        "the cluster (else WORMFS_CLUSTER, or the user's or system's client.yaml)"
    )
    group.add_argument("--cluster", metavar="ADDR[,ADDR]", help="host:port or unix:/path of one node or more")
    group.add_argument("--config", metavar="FILE", type=Path, help="a client.yaml")


def target_of(arguments: argparse.Namespace, wait_s: float = 0.0) -> Target:
    """The cluster that the options, the environment or a config file name. Raises ConfigError.

    A machine that joined without addresses looks on the local network for up to `wait_s`, and may raise
    UnavailableError; so long it also waits for servers to renew an expired certificate.
    From now on this process shows the machine's identity.
    """
    config = load_client_config(
        cluster=arguments.cluster, config=arguments.config, find=lambda read: find_again(read, wait_s)
    )
    return configured_target(config, wait_s)


def configured_target(config: ClientConfig, wait_s: float) -> Target:
    """As `target_of`, with a configuration that is loaded already."""
    trio.run(partial(retry, partial(show_identity, config), pause_s=_PAUSE_S, limit_s=wait_s))
    return Target(tuple(config.cluster), config.options.deadline_s)


@contextmanager
def needs_new_master() -> Iterator[None]:
    """Raise NotSupportedError if the master does not know a method that is called within."""
    try:
        yield
    except ProtocolError as error:
        raise NotSupportedError("the master runs a release before 0.6.0: upgrade all nodes first") from error
