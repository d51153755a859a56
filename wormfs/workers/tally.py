"""How far a job is, while this master works at it."""

from dataclasses import dataclass, field

from wormfs.core.model.jobs import Job
from wormfs.core.pacing import Speed


@dataclass(slots=True)
class JobTally:
    """The counts of a job's row, and its speed."""

    done_bytes: int
    left_bytes: int
    found: tuple[str, ...]
    cursor: tuple[int, int]
    problem: str = ""
    rounds: int = 0
    saved_s: float = 0.0
    speed: Speed = field(default_factory=Speed)

    @classmethod
    def of(cls, job: Job) -> JobTally:
        """The counts that an earlier master stored."""
        return cls(job.done_bytes, job.left_bytes, job.found, (job.cursor, job.cursor_index))

    def row(self, job: Job) -> Job:
        """The job as it is now."""
        return job._replace(
            done_bytes=self.done_bytes,
            left_bytes=self.left_bytes,
            found=self.found,
            cursor=self.cursor[0],
            cursor_index=self.cursor[1],
            problem=self.problem,
        )

    def advance(self, now_s: float, length_bytes: int) -> None:
        """Count more bytes as done."""
        self.done_bytes += length_bytes
        self.left_bytes = max(0, self.left_bytes - length_bytes)
        self.speed.note(now_s, self.done_bytes)
