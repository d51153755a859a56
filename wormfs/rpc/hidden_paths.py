"""Takes paths out of replies to callers who may not see them. node/admin/paths.py says who may."""

from collections.abc import Callable, Iterable

from wormfs.rpc.v1 import job_pb2

HIDDEN = b"(hidden)"
"""Stands for a path. It cannot be empty, which means the whole cluster."""
HIDDEN_LINE = "a problem with a file: an administrator can see which one"


def hide_in_jobs(reports: Iterable[job_pb2.JobReport], may_name: Callable[[bytes], bool]) -> None:
    """For a caller who may not see all paths. Texts of jobs name files by paths from the root."""
    for job in (report.job for report in reports):
        if job.path and not may_name(job.path):
            job.path, job.inode = HIDDEN, 0
        job.found[:] = [HIDDEN_LINE if "/" in line else line for line in job.found]
        if "/" in job.problem:
            job.problem = HIDDEN_LINE
