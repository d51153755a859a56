"""When the signatures that botocore makes are valid."""

import time

import pytest
from botocore import auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from wormfs.core.errors import S3Error
from wormfs.s3.signatures import find_signature
from wormfs.s3.target import parse_target

KEY = Credentials("key", "secret")


@pytest.mark.parametrize(
    ("signer", "valid_s", "too_late"),
    [
        (auth.S3SigV4Auth(KEY, "s3", "anywhere"), 900, "RequestTimeTooSkewed"),
        (auth.HmacV1Auth(KEY), 900, "RequestTimeTooSkewed"),
        (auth.S3SigV4QueryAuth(KEY, "s3", "anywhere", 60), 60, "has expired"),
        (auth.HmacV1QueryAuth(KEY, 60), 60, "has expired"),
    ],
)
def test_a_signature_needs_its_secret_its_method_and_its_time(signer, valid_s, too_late):
    request, before_s = AWSRequest("GET", "http://localhost/bucket/a%20b//../c?acl"), time.time()
    signer.add_auth(request)

    def check(method="GET", secret="secret", now_s=before_s + valid_s - 1):
        headers = {name.lower(): text for name, text in request.headers.items()} | {"host": "localhost"}
        find_signature(method, parse_target(request.url, "localhost", ()), headers, now_s).check(secret)

    check()
    for change in ({"method": "PUT"}, {"secret": "other"}):
        with pytest.raises(S3Error, match="SignatureDoesNotMatch"):
            check(**change)
    with pytest.raises(S3Error, match=too_late):
        check(now_s=time.time() + valid_s + 1)
