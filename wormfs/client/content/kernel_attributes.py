"""How an open file's attributes may differ from the kernel's. fuse_client/file_sizes.py has the rules."""

from dataclasses import dataclass

import trio

from wormfs.rpc.v1.types_pb2 import Attributes


@dataclass(slots=True)
class KernelAttributes:
    """The changes that the kernel may not know yet. It knows those of its own writes."""

    grew: bool = False
    shrank: bool = False
    permissions_changed: bool = False
    extending: trio.Lock | None = None  # made by the first task that needs it

    @property
    def are_current(self) -> bool:
        """Whether there is no such change."""
        return not (self.grew or self.shrank or self.permissions_changed)

    def note(self, old: Attributes, new: Attributes, growth_bytes: int) -> None:
        """The client got new attributes. `growth_bytes` compares sizes that include dirty data."""
        self.grew |= growth_bytes > 0
        self.shrank |= growth_bytes < 0
        self.permissions_changed |= (old.mode, old.uid, old.gid) != (new.mode, new.uid, new.gid)
