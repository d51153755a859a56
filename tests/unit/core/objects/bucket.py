"""A bucket on the real state, changed by the master's operations and whole log entries."""

import stat
from hashlib import md5

from tests.unit.core.memory_state import World
from wormfs.core.namespace.changes import decide_make_node
from wormfs.core.objects.buckets import decide_create_bucket
from wormfs.core.objects.records import ObjectRecord, pack_record
from wormfs.core.objects.tree import BucketTree, entries
from wormfs.metadata.operations import objects
from wormfs.metadata.state import checks
from wormfs.metadata.state.entries import LogEntry, apply_entry, pack_entry, read_entry
from wormfs.rpc.errors_wire import from_reply
from wormfs.rpc.v1.types_pb2 import Extent


class Bucket(World):
    def __init__(self, versioning=""):
        super().__init__()
        self.apply(
            *decide_create_bucket(self.state, self.next(), "bucket", "", None, object_lock=False).events
        )
        self.root = self.state.names.get(1, b"bucket")
        self.uid = 0
        if versioning:
            self.run(objects.CONFIGURE_BUCKET, versioning=versioning)

    def apply(self, *events):
        self.at = self.next()
        apply_entry(
            self.state, read_entry(pack_entry(LogEntry(self.at.sequence, 1, self.at.time_ns, events)))
        )

    def mount(self, rule, **arguments):
        """Change something as a mount does."""
        decision = rule(self.state, self.next(), **arguments)
        self.apply(*decision.events)
        return decision.inode.inode

    def node(self, name, mode=stat.S_IFREG | 0o644, parent=0, **more):
        return self.mount(
            decide_make_node, parent=parent or self.root, name=name, mode=mode, uid=0, gid=0, **more
        )

    def tree(self):
        return BucketTree(self.state, self.root, None)

    def run(self, operation, **fields):
        scope = {"revision": self.tree().bucket.revision, "uid": self.uid}
        request = operation.method.request(bucket=self.root, scope=scope, **fields)
        if operation.answer:
            return operation.answer(self.state, request)
        reached = set(operation.reaches(self.state, request))
        decision = operation.decide(self.state, self.next(), request)
        assert {each.inode for each in decision.touched} <= reached, "a mount's lease would not be recalled"
        self.apply(*decision.events)
        return decision.result

    def put(self, key, data=b"x", tags=None, **fields):
        record = pack_record(ObjectRecord(etag=md5(data).hexdigest(), owner="anna", tags=tags or {}))
        content = {"size_bytes": len(data), "extents": [Extent(data=data)] if data else []}
        return self.run(objects.PUT_OBJECT, key=key.encode(), record=record, **content, **fields).id

    def get(self, key, version=""):
        found = self.run(objects.FIND_OBJECT, key=key.encode(), version=version, with_content=True)
        if not found.HasField("attributes") or b"is_marker" in found.record:
            return None
        return b"".join(each.data for each in found.extents)

    def delete(self, key, version="", **fields):
        deletion = {"key": key.encode(), "version": version, **fields}
        (outcome,) = self.run(objects.DELETE_OBJECTS, deletions=[deletion]).outcomes
        if outcome.HasField("error"):
            raise from_reply(outcome.error)
        return outcome.id

    def pages(self, start=b"", limit=1000, **fields):
        after_id = ""
        while True:
            page = self.run(objects.LIST_OBJECTS, start=start, after_id=after_id, limit=limit, **fields)
            for key, etag in zip(page.keys, page.etags, strict=True):
                page.items.add(key=key, etag=etag)
                assert etag == self.tree().current(key.encode()).record.etag
            assert len(page.items) + len(page.prefixes) <= limit
            yield page
            if not page.next_start:
                return
            start, after_id = page.next_start, page.next_after_id

    def listed(self, **fields):
        return [item for page in self.pages(**fields) for item in page.items]

    def all_keys(self, **fields):
        return [each.key for each in self.listed(**fields)]

    def paths(self, directory=0, base=""):
        """What a mount shows."""
        found = []
        for name, inode in entries(self.state, directory or self.root):
            path = base + name.decode()
            found += [f"{path}/", *self.paths(inode, f"{path}/")] if self.row(inode).is_dir else [path]
        return found

    def problems(self):
        self.state.flush()
        return list(checks.check_namespace(self.state))
