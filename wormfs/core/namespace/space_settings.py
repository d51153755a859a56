"""Which files are compressed, and which are deduplicated.

Each setting is inherited separately (core/inheritance.py). A file does not know its directories, so
it gets a copy of their settings when it is made, and keeps the copy when it moves.
"""

from wormfs.core.errors import InvalidError
from wormfs.core.events import NewFormatUsed, SettingsGiven
from wormfs.core.inheritance import setting_directory
from wormfs.core.model.records import Inode, SpaceSettings
from wormfs.core.model.snapshot_inodes import check_real
from wormfs.core.state import Decision, State, StateView

OFF = "off"
CHOICES = {"compression": (OFF, "zstd"), "dedup": (OFF, "on")}
"""The values of each setting."""
ALL_OFF = SpaceSettings(OFF, OFF)


def setting_source(view: StateView, directory: Inode, name: str) -> int:
    """The directory whose setting `name` holds for new files in `directory`; the root if none has one."""
    own = view.space_settings.of_directories
    found = setting_directory(view, directory, lambda row: bool(getattr(own.get(row.inode), name, "")))
    return found.inode


def settings_for(view: StateView, row: Inode) -> SpaceSettings:
    """The settings of a file, or those for new files in a directory. No value is empty."""
    if not row.is_dir:
        return SpaceSettings(*[value or OFF for value in view.space_settings.own(row.inode)])
    own = view.space_settings.of_directories
    return SpaceSettings(
        *[getattr(own.get(setting_source(view, row, name)), name, "") or OFF for name in CHOICES]
    )


def hand_to_file(state: State, directory: Inode, file: int) -> None:
    """Give a new file the settings of the directory that it is made in."""
    settings = settings_for(state, directory)
    if settings != ALL_OFF:
        state.space_settings.put(file, settings, is_directory=False)


def decide_set_settings(view: StateView, row: Inode, changes: dict[str, str]) -> Decision:
    """Change settings of a directory or a file. An empty value removes the setting.

    Raises InvalidError, ReadOnlyError.
    """
    check_real(row.inode)
    if not (row.is_dir or row.is_file):
        raise InvalidError("only directories and regular files have settings")
    for name, value in changes.items():
        if name not in CHOICES:
            raise InvalidError(f"there is no setting {name!r}: choose {' or '.join(CHOICES)}")
        if value and value not in CHOICES[name]:
            raise InvalidError(f"{name} cannot be {value!r}: choose {' or '.join(CHOICES[name])}")
    before = view.space_settings.own(row.inode)
    after = before._replace(**changes)
    return Decision(() if after == before else (NewFormatUsed(), SettingsGiven(row.inode, *after)))
