"""What the requests of one process share: keys, sessions, and the configuration of buckets."""

from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from typing import TypeVar

import trio

from wormfs.client.options import ClientOptions
from wormfs.core.errors import S3Error
from wormfs.core.lru import LruDict
from wormfs.core.objects.access import BucketAccess
from wormfs.core.objects.acl import NO_OWNER
from wormfs.core.objects.bucket_names import names_in
from wormfs.core.objects.buckets import no_such_bucket
from wormfs.core.objects.grantees import Grantees
from wormfs.core.objects.lifecycle import LifecycleRule, parse_lifecycle
from wormfs.core.objects.records import unpack_bucket
from wormfs.daemon.visitors import CALL_S, OwnNode
from wormfs.fs.sessions import SessionPool
from wormfs.rpc import methods as m
from wormfs.rpc.v1.accounts_pb2 import ListAccountsRequest
from wormfs.rpc.v1.buckets_pb2 import BucketDetails, BucketRequest
from wormfs.rpc.v1.objects_pb2 import FindObjectReply
from wormfs.s3.callers import Callers
from wormfs.s3.cors import CorsRule, parse_cors, rules_for
from wormfs.s3.health import HealthProbes
from wormfs.settings.node import NodeConfig
from wormfs.system.retry import retry

T = TypeVar("T")
_CACHED_S = 2.0
"""The master refuses a request with an old revision. This limit is for changes through a mount."""
_IDLE_S = 30.0
_PLACES_MAX = 64
_DENY_ALL = b'{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}'
_OPTIONS = ClientOptions(
    no_master_s=30.0,
    access_times=False,
    cache_bytes=128 << 20,
    block_cache_bytes=4 << 20,
    ahead_bytes=1 << 20,
    pack_cache_bytes=16 << 20,
    readahead_stripes=4,
    write_back_s=60.0,  # nobody sees an upload before its end, so a slow one may fill its stripes
)


class Bucket:
    """A bucket's configuration at one revision."""

    def __init__(self, name: str, details: BucketDetails) -> None:
        self.name, self.details = name, details
        self.share, self.root = details.share, details.root
        self.record = unpack_bucket(details.record)
        self.owner = self.record.owner or NO_OWNER
        self.until_s = 0.0
        self.places = LruDict[bytes, tuple[float, FindObjectReply]](_PLACES_MAX)
        """How directories took packs lately, and until when to believe that. The master checks each PUT."""
        self.names = names_in(self.record, name, self.share)
        try:
            self.access = BucketAccess(self.names, details.documents)
        except S3Error:  # it may have been meant to keep somebody out
            self.access = BucketAccess(self.names, {"policy": _DENY_ALL})

    def _parsed(self, name: str, parse: Callable[[bytes], list[T]]) -> list[T]:
        with suppress(S3Error):
            if name in self.details.documents:
                return parse(self.details.documents[name])
        return []

    @cached_property
    def cors(self) -> list[CorsRule]:
        """Its CORS rules."""
        return self._parsed("cors", parse_cors)

    @cached_property
    def lifecycle(self) -> list[LifecycleRule]:
        """Its enabled lifecycle rules."""
        return self._parsed("lifecycle", parse_lifecycle)


class S3Services:
    """`sessions.run` must be running."""

    def __init__(self, config: NodeConfig, node: OwnNode) -> None:
        self.config, self.node = config.s3, node
        self.label = f"S3 on {config.name}"
        self.domains = sorted(config.s3.domains, key=len, reverse=True)
        self.proxies, self.default_cors = config.trusted_proxies, rules_for(config.s3.cors_origins)
        self.callers, self.health = Callers(node), HealthProbes(node, config.name)
        self.sessions = SessionPool(lambda: node.addresses, _OPTIONS, _IDLE_S, counts_activity=False)
        self._buckets = LruDict[str, Bucket](1000)

    async def bucket(self, name: str, *, fresh: bool) -> Bucket:
        """A bucket; with `fresh`, as the master has it now. Raises S3Error, UnavailableError."""
        found, now_s = self._buckets.get(name), trio.current_time()
        if found is not None and not fresh and now_s < found.until_s:
            return found
        if len(name) > 63:
            raise no_such_bucket()
        ask = partial(self.node.call, m.BUCKETS_GET_BUCKET, BucketRequest(name=name))
        details = await retry(ask, pause_s=0.2, limit_s=CALL_S)
        if found is None or found.details != details:
            found = Bucket(name, details)
        found.until_s = now_s + _CACHED_S
        self._buckets.put(name, found)
        return found

    async def cors_rules(self, name: str) -> list[CorsRule]:
        """A bucket's own rules now; else, also if it does not exist, those of `s3.cors_origins`."""
        with suppress(S3Error):
            if name and "cors" in (bucket := await self.bucket(name, fresh=True)).details.documents:
                return bucket.cors
        return self.default_cors

    async def grantees(self) -> Grantees:
        """All users, as the master has them now."""
        listed = await self.node.call(m.ACCOUNTS_LIST_ACCOUNTS, ListAccountsRequest())
        return Grantees.of((each.name for each in listed.accounts), listed.grantee_ids)
