"""This node's copy of the access table.

The master's metadata have the table. Other nodes fetch it when they register, and when a heartbeat's reply
names another version. Each node keeps its copy in its security folder, for a start without a master.
"""

import logging
from dataclasses import replace
from pathlib import Path

from google.protobuf.message import DecodeError

from wormfs.core.auth.access import Link, Principal, resolve
from wormfs.core.auth.capabilities import KEYS_KEPT
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import AccessTable, CapabilityKey
from wormfs.core.events import AccessEnforced, AccountRemoved, ApiKeyRemoved, AuthoritiesSet, RightsSet
from wormfs.core.wording import counted
from wormfs.rpc.access_messages import table_message, table_record
from wormfs.rpc.admission import Admission
from wormfs.rpc.v1 import access_pb2
from wormfs.security.ca import made_at
from wormfs.security.credentials import own
from wormfs.system.clocks import wall_time_ns
from wormfs.system.durable import write_file

_FILE = "access"
log = logging.getLogger(__name__)


AfterRestore = RightsSet | AccessEnforced | AccountRemoved | ApiKeyRemoved | AuthoritiesSet


def changes_after_restore(kept: AccessTable, found: AccessTable) -> list[AfterRestore]:
    """What restored metadata lack: a backup must not open a cluster, nor let revoked identities in again.

    Nor may the cluster trust a CA again that it gave up: its key may be stolen, and no node has it.

    `kept`: what a node had before. `found`: what the backup has. Access to shares must be granted anew: their
    numbers may mean others now. So must accounts that were made after the backup.
    """
    changes: list[AfterRestore] = []
    if kept.version > found.version:
        if kept.trusted and kept.trusted != found.trusted:
            changes.append(AuthoritiesSet(kept.trusted))
        ours = f"{Kind.USER}/"
        removed = [each for each in found.rights if each.startswith(ours) and each not in kept.rights]
        changes += [AccountRemoved(each.removeprefix(ours)) for each in removed]
        made = {(key.name, key.made_ns) for key in kept.api_keys.values()}  # a name may have been used again
        changes += [
            ApiKeyRemoved(name) for name, key in found.api_keys.items() if (name, key.made_ns) not in made
        ]
    if kept.enforced and not found.enforced:
        changes.append(AccessEnforced(enforced=True))
    for identity, rights in kept.rights.items():
        now = found.rights.get(identity)
        if now is None and not identity.startswith(f"{Kind.USER}/"):
            changes.append(RightsSet(rights._replace(shares=())))
        elif now is not None and now.revoked_s < rights.revoked_s:
            changes.append(RightsSet(now._replace(revoked_s=rights.revoked_s)))
    return changes


def kept_table(folder: Path) -> AccessTable | None:
    """The copy in a node's security folder, if there is one."""
    file = folder / _FILE
    if not file.exists():
        return None
    try:
        return table_record(access_pb2.AccessTable.FromString(file.read_bytes()))
    except (OSError, DecodeError, ValueError) as error:
        log.warning("%s cannot be read; the master has the same: %s", file, error)
        return None


def is_revoked_here(table: AccessTable) -> bool:
    """Whether a table refuses the certificate of this process."""
    credentials = own()
    if credentials is None:
        return False
    shown = Principal("this node", str(credentials.identity), issued_s=made_at(credentials.identity_pem))
    return not resolve(shown, table).permissions


class AccessCopy:
    """Gives the servers of a node the newest table that the node knows."""

    def __init__(self, admission: Admission | None = None) -> None:
        """A node without an identity belongs to an open cluster."""
        self._admission = admission or Admission()
        credentials = self._admission.credentials
        closed = credentials is not None and not credentials.plain_allowed
        kept = kept_table(credentials.folder) if credentials is not None else None
        self._admission.table = kept or AccessTable(enforced=closed)
        self._admission.enforced = lambda: self.table.enforced

    @property
    def table(self) -> AccessTable:
        """The table."""
        return self._admission.table

    @property
    def identity(self) -> str:
        """The node's own, such as `node/server-1`; empty: it has none."""
        credentials = self._admission.credentials
        return credentials.identity.short if credentials is not None else ""

    @property
    def itself(self) -> Principal:
        """The node, as the sender of requests of its own."""
        credentials = self._admission.credentials
        identity = str(credentials.identity) if credentials is not None else ""
        return resolve(Principal("this node", identity, issued_s=wall_time_ns() / 1e9), self.table)

    @property
    def authority(self) -> str:
        """The fingerprint of the CA whose key the node has; empty: it has none."""
        credentials = self._admission.credentials
        return credentials.ca_sha256 if credentials is not None else ""

    def plain_machines(self) -> list[str]:
        """Names or IP addresses of machines that are connected without encryption."""
        plain = [each.principal for each in self._admission.admitted if each.principal.link is Link.PLAIN]
        return sorted({principal.host for principal in plain})

    @property
    def _file(self) -> Path | None:
        credentials = self._admission.credentials
        return credentials.folder / _FILE if credentials is not None else None

    def _with_keys(self, table: AccessTable) -> AccessTable:
        """Add the keys of capabilities to a table from the metadata: only the master does that.

        The keys stay when the cluster's CA is replaced.
        """
        newest = table.capability_key
        if table.keys or not newest:
            return table
        keys = {key.number: key for key in self.table.keys}
        numbers = range(max(1, newest - KEYS_KEPT + 1), newest + 1)
        if any(number not in keys for number in numbers):
            credentials = self._admission.credentials
            ca = credentials.ca() if credentials is not None else None
            if ca is None:
                return table
            for number in numbers:
                secret = ca.secret_for(f"capability key {number}")
                keys.setdefault(number, CapabilityKey(number, secret))
        return replace(table, keys=tuple(keys[number] for number in numbers))

    def take(self, table: AccessTable) -> None:
        """Use this table from now on. Cuts the connections of all whose rights are others now."""
        if self.table.version and self.table.enforced and not table.enforced:
            log.warning("the master says that this closed cluster is open: this node stays closed")
            table = replace(table, enforced=True)
        table = self._with_keys(table)
        if table == self.table:
            return
        self._admission.table = table
        cut = self._admission.cut(lambda principal: resolve(principal, table) != principal)
        if cut:
            log.info("%s cut: the rights of their identities changed", counted(cut, "connection"))
        credentials, file = self._admission.credentials, self._file
        if credentials is None or file is None:
            return
        try:
            write_file(file, table_message(table).SerializeToString(), mode=0o600)
            credentials.allow_plain(not table.enforced)
        except OSError as error:
            log.warning("%s cannot be written: %s", file, error)
