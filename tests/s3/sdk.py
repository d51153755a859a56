"""boto3 against a test cluster."""

from contextlib import contextmanager
from functools import cache
from hashlib import md5
from random import randbytes

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
CHECKSUMS = ("CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256")
_session = cache(boto3.Session)


def connect(s3, endpoint=None, *, key=None, token=None, style="path", service="s3"):
    """A client that never retries, so that no failure is hidden."""
    key = key or s3.key
    config = Config(
        signature_version="s3v4" if service == "s3" else "v4",
        s3={"addressing_style": style},
        retries={"total_max_attempts": 1},
        max_pool_connections=32,
        read_timeout=100,
    )
    return _session().client(
        service,
        "us-east-1",
        endpoint_url=endpoint or s3.endpoint,
        verify=str(s3.ca_file),
        aws_access_key_id=key.access_key,
        aws_secret_access_key=key.secret_key,
        aws_session_token=token,
        config=config,
    )


@contextmanager
def refused(code):
    with pytest.raises(ClientError) as caught:
        yield caught
    assert caught.value.response["Error"]["Code"] == code, caught.value


def etag_of(data):
    return f'"{md5(data).hexdigest()}"'


def get(boto, bucket, key, **more):
    return boto.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def keys(boto, bucket, **more):
    pages = boto.get_paginator("list_objects_v2").paginate(Bucket=bucket, **more)
    return [each["Key"] for page in pages for each in page.get("Contents", [])]


class Upload:
    """A multipart upload."""

    def __init__(self, boto, bucket, key, **checksum):
        self._boto, self._checksum, self._parts = boto, checksum, []
        begun = boto.create_multipart_upload(Bucket=bucket, Key=key, **checksum)
        self.names = {"Bucket": bucket, "Key": key, "UploadId": begun["UploadId"]}

    def send(self, *bodies):
        for body in bodies:
            self._add(self._boto.upload_part(**self._next(), Body=body, **self._checksum))
        return self

    def copy(self, source, **more):
        self._add(self._boto.upload_part_copy(**self._next(), CopySource=source, **more)["CopyPartResult"])
        return self

    def complete(self, **more):
        return self._boto.complete_multipart_upload(
            **self.names, MultipartUpload={"Parts": self._parts}, **more
        )

    def _next(self):
        return self.names | {"PartNumber": len(self._parts) + 1}

    def _add(self, reply):
        fields = ["ETag", *(f"Checksum{each}" for each in self._checksum.values())]
        self._parts.append({"PartNumber": len(self._parts) + 1} | {each: reply[each] for each in fields})


def check_checksum(boto, bucket, algorithm):
    """Store and read objects with a checksum. Returns the headers of the last PutObject."""
    sent, field = {}, f"Checksum{algorithm}"

    def note(request, **_):
        sent.update({name.lower(): value for name, value in request.headers.items()})

    def check(data):
        reply = boto.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
        assert reply["Body"].read() == data  # botocore verifies the checksum
        assert "ContentEncoding" not in reply
        return reply[field]

    boto.meta.events.register("before-send.s3.PutObject", note)
    sums = []
    for data in map(randbytes, (0, 1000, 2 * MIB + 1)):
        put = boto.put_object(Bucket=bucket, Key="k", Body=data, ChecksumAlgorithm=algorithm)
        assert (put["ETag"], put[field]) == (etag_of(data), check(data))
        sums.append(put[field])
    boto.meta.events.unregister("before-send.s3.PutObject", note)
    with refused("BadDigest"):
        boto.put_object(Bucket=bucket, Key="k", Body=randbytes(100_000), **{field: sums[1]})
    check(data)
    parts = randbytes(5 * MIB), b"end"
    joined = Upload(boto, bucket, "k", ChecksumAlgorithm=algorithm).send(*parts).complete()
    assert joined[field] == check(b"".join(parts))
    return sent
