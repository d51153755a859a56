"""The cluster's settings on the master: stores them, with secrets encrypted, and copies them for nodes."""

import hashlib
from collections.abc import Collection, Mapping

from wormfs.core.errors import ConfigError, NoKeyError
from wormfs.core.events import ConfigRemoved, ConfigSet
from wormfs.core.state import Decision
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import config_pb2 as pb
from wormfs.security.cluster_keys import ClusterKeys, wrapped_by
from wormfs.settings.cluster import SECRETS, any_secret, check_change


class StoredConfig:
    """Of one mastership."""

    def __init__(self, machine: Machine, keys: ClusterKeys) -> None:
        self._machine = machine
        self._keys = keys
        self._copied: Mapping[str, ConfigSet] | None = None
        self._copy = pb.ConfigCopy()

    def copy(self) -> pb.ConfigCopy:
        """All settings, with the secrets in clear. The caller must not change it."""
        stored = self._machine.cluster.settings
        if stored is not self._copied or self._copy.unreadable:  # a missing key may have been imported
            made = pb.ConfigCopy(cluster_id=self._machine.cluster.id)
            for each in stored.values():
                try:
                    made.values.add(name=each.name, value=self._text_of(each))
                except NoKeyError, ConfigError:
                    made.unreadable.append(each.name)
            if stored:  # from the encrypted secrets, so that it does not help to guess them
                content = repr((list(stored.values()), list(made.unreadable)))
                made.version = hashlib.sha256(content.encode()).hexdigest()[:16]
            self._copied, self._copy = stored, made
        return self._copy

    def check(self, changed: Mapping[str, str], removed: Collection[str]) -> None:
        """Raise ConfigError unless the settings are valid after this change."""
        copy = self.copy()
        before = {each.name: each.value for each in copy.values}
        before |= {name: any_secret(name) for name in copy.unreadable}
        check_change(before, changed, removed)

    def change(self, changed: Mapping[str, str], removed: Collection[str]) -> None:
        """Set and remove settings in one log entry. Raises ConfigError, NoKeyError."""
        self.check(changed, removed)
        stored = self._machine.cluster.settings
        rows = [self._row(name, text) for name, text in changed.items()]
        events = (
            *(row for row in rows if row != stored.get(row.name)),
            *(ConfigRemoved(name) for name in removed if name in stored),
        )
        self._machine.change(lambda _: Decision(events))

    def key_numbers(self) -> set[int]:
        """The cluster keys that encrypt a secret."""
        return {wrapped_by(each.encrypted) for each in self._secrets()}

    def encrypt_again(self) -> None:
        """Encrypt all secrets by the newest cluster key. Raises NoKeyError, ConfigError."""
        rows = tuple(self._row(each.name, self._text_of(each)) for each in self._secrets())
        self._machine.change(lambda _: Decision(rows))

    def _secrets(self) -> list[ConfigSet]:
        return [each for each in self._machine.cluster.settings.values() if each.encrypted]

    def _row(self, name: str, text: str) -> ConfigSet:
        if name in SECRETS and text:
            return ConfigSet(name, encrypted=self._keys.encrypt(f"setting {name}", text.encode()))
        return ConfigSet(name, text)

    def _text_of(self, row: ConfigSet) -> str:
        return (
            self._keys.decrypt(f"setting {row.name}", row.encrypted).decode() if row.encrypted else row.text
        )
