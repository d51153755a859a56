"""Commands and mounts of a machine that was given no address: they find the cluster on the local network."""

from contextlib import suppress

import trio

from wormfs.core.auth.tokens import JoinToken
from wormfs.core.errors import UnavailableError
from wormfs.discovery.search import WantedCluster, find_servers, last_found, note_found
from wormfs.security.credentials import find_identity
from wormfs.settings.client import ClientConfig, identity_folders


def find_by_token(token: JoinToken, wait_s: float) -> tuple[str, ...]:
    """Servers of the token's cluster. Raises UnavailableError after `wait_s`, or one search if it is less."""
    return _find(WantedCluster(ca_sha256=token.authority), wait_s, [])


def find_again(config: ClientConfig, wait_s: float) -> tuple[str, ...]:
    """Servers of this machine's cluster; none unless it joined without addresses. Raises UnavailableError."""
    credentials = find_identity(identity_folders(config))
    last = None if credentials is None else last_found(credentials.folder)
    if credentials is None or last is None:
        return ()
    found = _find(WantedCluster(trusted_pem=credentials.trusted_pem), wait_s, last)
    with suppress(OSError):  # then the next command searches again
        note_found(credentials.folder, found)
    return found


def found_last(config: ClientConfig) -> tuple[str, ...]:
    """As `find_again`, but without a search: the servers may not be there any more."""
    credentials = find_identity(identity_folders(config))
    return tuple(last_found(credentials.folder) or ()) if credentials is not None else ()


def _find(wanted: WantedCluster, wait_s: float, last: list[str]) -> tuple[str, ...]:
    try:
        return tuple(trio.run(lambda: find_servers(wanted, wait_s, last=last)))
    except UnavailableError as error:
        raise UnavailableError(f"{error.message}, or give its address with --cluster HOST:PORT") from None
