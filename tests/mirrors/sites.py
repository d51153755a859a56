"""Two clusters with a link between them."""

import json
import os
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from benches.mirror.wan import Wan, free_port, wan_to
from tests.support.clusters.harness import Cluster, run, wait_until
from wormfs.client.calls import Target, call_master
from wormfs.rpc import methods
from wormfs.rpc.v1 import mirrors_pb2

MIB = 1 << 20


def status(cluster, share):
    target = Target(tuple(cluster.addresses.split(",")), 60)
    listed = call_master(target, methods.MIRRORS_LIST_MIRRORS, mirrors_pb2.ListMirrorsRequest()).mirrors
    return next((each for each in listed if each.share == share), mirrors_pb2.MirrorStatus())


def wait_in_sync(source, share, timeout_s=60):
    """Until the target has all that was written before the call."""
    began_s = time.monotonic()
    source.wormfs("mirror set", share)  # begins a round

    def is_in_sync():
        waited_s, found = time.monotonic() - began_s, status(source, share)
        return found.HasField("lag_s") and found.lag_s < waited_s - 0.2 and found.state == "following"

    try:
        wait_until(is_in_sync, f"{share} is in sync", timeout_s)
    except BaseException as error:
        error.add_note(str(status(source, share)))
        raise


def refusal(cluster, *arguments):
    done = run(*arguments, "--cluster", cluster.addresses)
    assert done.returncode in (1, 2, 3), done
    assert len(done.stderr.splitlines()) == 1, done.stderr
    return done.stderr


def snapshots_of(cluster, share):
    return [each["name"] for each in json.loads(cluster.wormfs("snapshot list", "--share", share, "--json"))]


def write(path, data):
    with path.open("wb") as file:
        file.write(data)
        os.fsync(file)


@dataclass
class Sites:
    """`a` begins as the source of each share."""

    a: Cluster
    b: Cluster
    at_a: Path
    at_b: Path
    wan: Wan
    token: str

    def share(self, name, *options):
        (self.at_a / name).mkdir()
        self.a.wormfs("share create", f"/{name}", *options)
        return self.at_a / name, self.at_b / name

    def add(self, name, *options):
        self.a.wormfs("mirror add", name, "--to", self.token, "--every", "1s", *options)

    def sync(self, name):
        try:
            wait_in_sync(self.a, name)
        except AssertionError as error:  # to the source a dead target looks like a cut link
            error.add_note(f"link is up: {self.wan.is_up}; node 1 of the target runs: {self.b.running(1)}")
            error.add_note("\n".join(self.b.log_tails(40)))
            raise

    def moved_by(self, name, change):
        """The bytes on the link for a change."""
        self.sync(name)
        before = self.wan.moved_bytes
        change()
        self.sync(name)
        return self.wan.moved_bytes - before

    def verify(self, name):
        assert "both sites are equal" in self.a.wormfs("mirror verify", name)


@contextmanager
def link_to(target, *options):
    """A link to a cluster, and a token that goes through it."""
    with wan_to(port := free_port()) as wan:
        token = target.wormfs("mirror token", "--listen", str(port), "--address", wan.address, *options)
        yield wan, token.strip()
