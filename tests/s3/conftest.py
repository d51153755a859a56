"""Fixtures over the module's own fixture `s3`. xdist distributes whole files, so each has one cluster."""

import os
import uuid
from contextlib import closing

import pytest

from tests.s3.sdk import connect


@pytest.fixture(scope="module", autouse=True)
def _without_the_users_settings():
    """No profile or proxy of the developer may send a client elsewhere."""
    with pytest.MonkeyPatch.context() as patch:
        for name in list(os.environ):
            if name.startswith(("AWS_", "RCLONE_", "RESTIC_")) or name.lower().endswith("_proxy"):
                patch.delenv(name)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        yield


@pytest.fixture(scope="module")
def boto(s3):
    with closing(connect(s3)) as client:
        yield client


@pytest.fixture
def bucket(boto):
    """The name of a new bucket."""
    name = f"b-{uuid.uuid4().hex[:12]}"
    boto.create_bucket(Bucket=name)
    return name
