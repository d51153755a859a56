"""Random S3 calls, mount calls and kills on one tree, compared with a dictionary."""

import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from botocore.exceptions import ClientError, ConnectionError, HTTPClientError

from tests.s3.sdk import MIB, Upload, etag_of, get, refused
from tests.support.clusters.harness import last_mount_pid, wait_until

KEYS = [directory + name for directory in ("", "a/", "a/b/", "c/") for name in ("a.txt", "ü +")]
SIZES = (0, 1, 3000, 65_536, 65_537, 300_000, 2 * MIB + 1)


def try_put(boto, **arguments):
    """The status of a PutObject. None: a fault left its outcome unknown."""
    try:
        boto.put_object(**arguments)
    except ConnectionError, HTTPClientError:
        return None
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        if status not in (412, 503):
            raise
        return None if status == 503 else status
    return 200


def wait_served(clients):
    def answer():
        with suppress(ConnectionError, HTTPClientError, ClientError):
            return all(each.list_buckets() for each in clients)

    wait_until(answer, "all gateways answer", 120)


class Model:
    """`clients`: one for each node."""

    def __init__(self, s3, clients, bucket, seed):
        self._s3, self._clients, self._bucket, self._random = s3, clients, bucket, random.Random(seed)
        self._root = s3.cluster.mount() / bucket
        self._files = {}
        self._tagged = {}  # the bytes that each ETag has stood for

    def run(self, steps):
        """Each kind of kill once, with so many steps before, between and after them."""
        makers = [self._put, self._upload, self._create]
        changers = [self._copy, self._delete, self._write, self._truncate, self._rename, self._unlink]
        for kill in [*self._random.sample([self._kill_gateway, self._kill_node, self._kill_mount], 3), None]:
            for _ in range(steps):
                key = self._random.choice(KEYS)
                step = self._random.choice(makers + changers * (key in self._files))
                print(step.__name__, key)
                step(key)
                if self._random.random() < 0.5:  # a check recalls the leases that the next step should meet
                    self._check(key)
                if self._random.random() < 0.2:
                    self._check_listings()
            if kill is not None:
                print(kill.__name__)
                self._put_during(kill)
            self._check_listings()
            for key in KEYS:
                self._check(key)
        self._s3.cluster.unmount(self._root.parent)

    @property
    def _boto(self):
        return self._random.choice(self._clients)

    def _data(self):
        return self._random.randbytes(self._random.choice(SIZES))

    def _path(self, key):
        (self._root / key).parent.mkdir(parents=True, exist_ok=True)
        return self._root / key

    def _other(self, key):
        return self._random.choice([each for each in KEYS if each != key])

    def _put(self, key):
        self._files[key] = self._data()
        self._boto.put_object(Bucket=self._bucket, Key=key, Body=self._files[key])

    def _upload(self, key):
        self._files[key] = self._data()
        Upload(self._boto, self._bucket, key).send(self._files[key]).complete()

    def _copy(self, key):
        other = self._other(key)
        self._boto.copy_object(Bucket=self._bucket, Key=other, CopySource=f"{self._bucket}/{key}")
        self._files[other] = self._files[key]

    def _delete(self, key):
        self._boto.delete_object(Bucket=self._bucket, Key=key)
        del self._files[key]

    def _create(self, key):
        self._files[key] = self._data()
        self._path(key).write_bytes(self._files[key])

    def _write(self, key):
        old, data = self._files[key], self._data() or b"!"
        offset = self._random.randrange(len(old) + 10_000)
        self._files[key] = old[:offset].ljust(offset, b"\0") + data + old[offset + len(data) :]
        with self._path(key).open("r+b") as file:
            os.pwrite(file.fileno(), data, offset)
            if self._random.random() < 0.5:
                self._check_listings()
                self._check(key)

    def _truncate(self, key):
        size_bytes = self._random.choice(SIZES)
        os.truncate(self._path(key), size_bytes)
        self._files[key] = self._files[key][:size_bytes].ljust(size_bytes, b"\0")

    def _rename(self, key):
        other = self._other(key)
        self._path(key).rename(self._path(other))
        self._files[other] = self._files.pop(key)

    def _unlink(self, key):
        self._path(key).unlink()
        del self._files[key]

    def _kill_gateway(self, node):
        (pid,) = self._s3.pids(node)
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: set(self._s3.pids(node)) - {pid}, "the S3 process is replaced", 120)

    def _kill_node(self, _):
        node = self._random.randrange(len(self._clients)) + 1
        self._s3.cluster.stop(node, kill=True)
        self._s3.cluster.start(node)

    def _kill_mount(self, _):
        for key in KEYS:  # what S3 has seen must survive, even without fsync
            self._check(key)
        os.kill(last_mount_pid(self._root.parent), signal.SIGKILL)
        self._s3.cluster.remount(self._root.parent)

    def _put_during(self, kill):
        """Replace an object repeatedly. It must end as the last acknowledged one, or the one in flight."""
        node, names = (
            self._random.randrange(len(self._clients)) + 1,
            {"Bucket": self._bucket, "Key": "a/busy"},
        )
        boto, body = self._clients[node - 1], self._data()
        boto.put_object(**names, Body=body)
        with ThreadPoolExecutor() as pool:
            killing = pool.submit(kill, node)
            for _ in range(20):
                old, body = body, body + b"+"
                status = try_put(boto, **names, Body=body, IfMatch=etag_of(old))
                if status != 200:
                    break
            killing.result()
        wait_served(self._clients)
        assert status != 412
        assert get(self._boto, self._bucket, "a/busy") in ((body,) if status else (old, body))
        self._boto.delete_object(**names)

    def _check(self, key):
        wanted = self._files.get(key)
        if wanted is None:
            with refused("NoSuchKey"):
                get(self._boto, self._bucket, key)
            assert not (self._root / key).exists(), key
            return
        reply, etag = self._boto.get_object(Bucket=self._bucket, Key=key), etag_of(wanted)
        assert etag_of(reply["Body"].read()) == etag, f"{key} over S3"
        assert etag_of((self._root / key).read_bytes()) == etag, f"{key} on the mount"
        assert "-" in reply["ETag"] or reply["ETag"] == etag, key
        assert self._tagged.setdefault(reply["ETag"], etag) == etag, f"{key} changed, but kept its ETag"

    def _check_listings(self):
        wanted = sorted((key, len(data)) for key, data in self._files.items())
        listed = self._boto.list_objects_v2(Bucket=self._bucket).get("Contents", [])
        listed = [(each["Key"], each["Size"]) for each in listed if not each["Key"].endswith("/")]
        assert listed == wanted, (listed, wanted)
        files = [each for each in self._root.rglob("*") if each.is_file()]
        found = sorted((str(each.relative_to(self._root)), each.stat().st_size) for each in files)
        assert found == wanted, (found, wanted)
