"""The table of jobs."""

import sqlite3

from wormfs.core.model.jobs import Job
from wormfs.metadata.state.columns import pack_disks, unpack_disks

_COLUMNS = ", ".join(Job._fields)


class JobRows:
    """Implements wormfs.core.state.JobTable."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute

    def all(self) -> list[Job]:
        """Every job, by number."""
        rows = map(Job._make, self._execute(f"SELECT {_COLUMNS} FROM jobs ORDER BY number"))
        return [
            row._replace(
                disks=unpack_disks(row.disks),  # type: ignore[arg-type]
                deep=bool(row.deep),
                found=tuple(row.found.splitlines()),  # type: ignore[attr-defined]
            )
            for row in rows
        ]

    def put(self, job: Job) -> None:
        """Make or replace."""
        marks = ",".join("?" * len(Job._fields))
        row = (*job._replace(disks=pack_disks(job.disks), found="\n".join(job.found)),)  # type: ignore[arg-type]
        self._execute(f"INSERT OR REPLACE INTO jobs ({_COLUMNS}) VALUES ({marks})", row)

    def remove(self, number: int) -> None:
        """Forget one."""
        self._execute("DELETE FROM jobs WHERE number = ?", (number,))
