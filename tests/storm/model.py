"""What the storm's files must hold."""

from dataclasses import dataclass


class BrokenPromiseError(Exception):
    """The cluster lost or changed something, did not heal, or crashed."""


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """A file after a change. None stands for a file that does not exist.

    `synced` is the content at the last fsync that succeeded. If a change failed since, `tried` is what it was
    to make: each byte may then be that of either, or zero where `synced` had none.
    """

    synced: bytes | None
    tried: bytes | None = None
    is_certain: bool = True

    def fault_in(self, found: bytes | None) -> str:
        """What is wrong with this content; empty if nothing is."""
        if found == self.synced or (not self.is_certain and found == self.tried):
            return ""
        if found is None:
            return "it is missing"
        if self.synced is None and self.is_certain:
            return "it was removed, and is there"
        old = self.synced or b""
        new = old if self.is_certain or self.tried is None else self.tried
        if not min(len(old), len(new)) <= len(found) <= max(len(old), len(new)):
            return f"it has {len(found)} bytes, not {len(old)}"
        old, new = old.ljust(len(found), b"\0"), new + old[len(new) :]
        wrong = [at for at, byte in enumerate(found) if byte != old[at] and byte != new[at]]
        return (
            f"{len(wrong)} of {len(found)} bytes are wrong, from {wrong[0]} to {wrong[-1]}" if wrong else ""
        )

    def check(self, found: bytes | None, what: object) -> None:
        """Raises BrokenPromiseError."""
        if fault := self.fault_in(found):
            raise BrokenPromiseError(f"{what}: {fault}")


ABSENT = Version(None)
