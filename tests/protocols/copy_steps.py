"""What happens to a bucket with a mirror and clones, and the checks after each step.

The link is down except within a step, so the model knows which instant the target shows.
"""

import json
from contextlib import suppress
from typing import NamedTuple

from tests.mirrors.sites import MIB, status, wait_in_sync
from tests.protocols.copy_model import FOLDERS, KEYS, Copy, Credential, Instant, Mirrored, Statement
from tests.protocols.model import Data
from tests.protocols.run import Story
from tests.protocols.ways import S3, Files, RefusedError
from tests.s3.clusters import S3Cluster
from tests.support.clusters.harness import wait_until
from tests.support.files.acls import ANNA

PREFIX = "a-"
_BALLAST = "zz"
"""A large file that a transfer sends last, so that the link can fail after the objects have crossed it."""
_CLONES_MAX = 3
_KNOWN_S = 5
"""Gateways learn of a revoked key within a second."""


class Site(NamedTuple):
    s3: S3Cluster
    client: object
    point: object
    """Of a mount of all files."""

    def wormfs(self, *arguments):
        return self.s3.cluster.wormfs(*arguments)

    def caller(self, secret):
        return S3(self.client, self.s3.endpoints, secret)

    @property
    def admin(self):
        return self.caller(self.s3.key)


class CopyRun(Story):
    """`sites`: "A" and "B". The token of B has PREFIX, and takes users."""

    def __init__(self, sites, wan, token, folder, seed):
        super().__init__(seed)
        self.sites, self.wan, self.token, self.folder = sites, wan, token, folder
        name = f"bucket{seed}"
        self.model = Mirrored(Copy("A", name, Instant()), Copy("B", PREFIX + name))
        self.admins = {}
        """By site, a key of its admin that is denied one folder of the bucket."""

    def at(self, copy):
        return self.sites[copy.site]

    def do(self, copy, command, *arguments):
        self.log(f"at {copy.site}: {command} {' '.join(arguments)}")
        self.at(copy).wormfs(command, *arguments)

    def new_key(self, copy, name, policy):
        """Its policy names the bucket as that site does."""
        self.log(f"at {copy.site}: s3-key create {name} {policy or ''}")
        path = self.folder / "policy.json"
        path.write_text(json.dumps({"Statement": [each.as_json(copy.name) for each in policy]}))
        secret = self.at(copy).s3.new_key(name, *(("--policy", path) if policy else ()))
        return Credential(name, secret, policy, {site: site == copy.site for site in self.sites})


def begin(run):
    model = run.model
    run.wan.cut()
    run.at(model.source).admin.call(f"PUT /{model.source.name}")
    for copy in model.source, model.other:
        policy = Statement("Allow", "", bucket="*"), Statement("Deny", run.random.choice(FOLDERS[:-1]))
        run.admins[copy.site] = run.new_key(copy, f"s3/{copy.name}", policy)
    set_top_mode(run)
    for key in KEYS:
        upload(run, key)
    for step in set_policy, add_user, add_user:
        step(run)


def end(run):
    """Its mirror must not use the link during the next seed."""
    for copy in run.model.source, run.model.other:
        if status(run.at(copy).s3.cluster, copy.name).share:
            run.at(copy).wormfs("mirror remove", copy.name, "--yes")


# --- changes at the source ----------------------------------------------------------------------


def upload(run, key=""):
    source, key = run.model.source, key or run.random.choice(KEYS)
    data, acl = Data(run.random.randbytes(100)), run.random.choice(("private", "public-read"))
    run.log(f"at {source.site}: PUT {key} {data} {acl}")
    run.at(source).admin.upload(f"/{source.name}/{key}", data, x_amz_acl=acl)
    path = run.at(source).point / source.directory / key
    path.chmod(0o644)  # S3 gives new inodes the rights of the top, but only the top is to guard them
    path.parent.chmod(0o755)
    public = source.instant.public - {key} | ({key} if acl != "private" else set())
    run.model.change(objects=source.instant.objects | {key: data}, public=public)


def delete(run):
    source, key = run.model.source, run.random.choice(KEYS)
    run.log(f"at {source.site}: DELETE {key}")
    run.at(source).admin.remove(f"/{source.name}/{key}")
    run.model.change(objects={name: data for name, data in source.instant.objects.items() if name != key})


def _statement(run, effect):
    folder = run.random.choice(FOLDERS if effect == "Allow" else FOLDERS[:-1])
    is_negated = bool(folder) and run.random.random() < 0.25
    return Statement(effect, folder, is_negated, run.random.choice(("{}", "{}", "{}*", "*")))


def set_policy(run):
    source = run.model.source
    effects = run.random.choice(((), ("Deny",), ("Deny",), ("Allow",), ("Allow", "Deny"), ("Allow", "Deny")))
    policy = tuple(_statement(run, each) for each in effects)
    run.log(f"at {source.site}: bucket policy {policy}")
    body = json.dumps({"Statement": [each.as_json(source.name) | {"Principal": "*"} for each in policy]})
    run.at(source).admin.call(
        f"{'PUT' if policy else 'DELETE'} /{source.name}?policy", body if policy else ""
    )
    run.model.change(policy=policy)


def set_top_mode(run):
    source, mode = run.model.source, run.random.choice((0o700, 0o700, 0o755))
    run.log(f"at {source.site}: chmod {mode:o} of the top")
    (run.at(source).point / source.directory).chmod(mode)
    run.model.change(top_mode=mode)


def _working(run, copy):
    return [each for each in run.model.credentials if each.works[copy.site] and not each.is_revoked]


def add_user(run):
    source, name = run.model.source, f"u{run.seed}-{len(run.model.credentials)}"
    run.do(source, "user add", name, "--no-password", "--role", "none")
    run.do(source, "share grant", source.name, f"user/{name}")
    add_key(run, name)


def add_key(run, user=""):
    model = run.model
    if user or (working := _working(run, model.source)):
        name = f"{user or run.random.choice(working).user}/k{len(model.credentials)}"
        effects = run.random.choice(((), ("Allow",), ("Allow", "Deny"), ("Allow", "Deny")))
        model.credentials.append(run.new_key(model.source, name, tuple(_statement(run, e) for e in effects)))


def revoke(run):
    """A key, or its user. While both sites are writable, at either."""
    model = run.model
    copy = model.other if model.state == "split" and run.random.random() < 0.3 else model.source
    if not (working := _working(run, copy)):
        return
    chosen = run.random.choice(working)
    if run.random.random() < 0.5:
        run.do(copy, "s3-key revoke", chosen.name)
        model.revoke(copy.site, [chosen])
    else:
        run.do(copy, "user remove", chosen.user, "--yes")
        model.revoke(copy.site, [each for each in model.credentials if each.user == chosen.user])


# --- the mirror ---------------------------------------------------------------------------------


def _start(run, for_bytes=float("inf")):
    source = run.model.source
    run.wan.mend(for_bytes)
    if run.model.state == "alone":
        run.log(f"at A: mirror add {source.name} --users")
        run.at(source).wormfs("mirror add", source.name, "--to", run.token, "--every", "1s", "--users")


def _catch_up(run):
    source = run.model.source
    run.at(source).admin.upload(f"/{source.name}/{_BALLAST}", b"")  # a change of users alone is no lag
    _start(run)
    run.log(f"a transfer from {source.site}")
    wait_in_sync(run.at(source).s3.cluster, source.name)
    run.model.arrive()


def transfer(run):
    _catch_up(run)
    run.wan.cut()


def interrupt(run):
    """The link fails in the first copy, in a later transfer, or in one of the whole share."""
    model, source = run.model, run.model.source
    run.at(source).admin.upload(f"/{source.name}/{_BALLAST}", run.random.randbytes(6 * MIB))
    if model.state == "following" and run.random.random() < 0.3:
        run.do(source, "mirror set", source.name, "--resend")
    _start(run, 4 * MIB)
    run.log(f"a transfer from {source.site} is cut off")
    run.at(source).wormfs("mirror set", source.name)  # begins a round
    wait_until(lambda: not run.wan.is_up, "the link fails", 60)
    model.exchange_users()
    model.state = "interrupted"
    snapshot_of_target(run)


def promote(run):
    model = run.model
    if model.other.instant is not None:
        run.do(model.other, "mirror promote", model.other.name)
        model.change_roles()
        model.state, model.withholds = "split", True


def fail_back(run):
    old = run.model.other
    run.wan.mend()
    run.at(old).wormfs("mirror set", old.name)
    wait_until(lambda: status(run.at(old).s3.cluster, old.name).is_writable_twice, "the old source knows", 60)
    run.do(old, "mirror failback", old.name)
    transfer(run)


def switch(run):
    _catch_up(run)
    run.do(run.model.source, "mirror switch", run.model.source.name)
    run.model.withholds = False
    run.model.exchange_users()
    run.model.change_roles()
    transfer(run)


def snapshot_of_target(run):
    """One of the whole cluster may catch half a transfer. It must not open what the source never did."""
    target, name = run.model.other, f"s{run.seed}-{run.number}"
    run.do(target, "snapshot create", name)
    reader = Files(ANNA, point=run.at(target).point)
    for key in KEYS:
        data = _attempt(run, reader, f"/.snapshots/{name}/{target.directory}/{key}")
        if data and data not in run.model.exposed:
            run.violation(
                "wider snapshot", f"anna reads {key} of {target.name} in a snapshot at {target.site}"
            )
    run.at(target).wormfs("snapshot delete", name, "--yes")


# --- clones -------------------------------------------------------------------------------------


def _any_copy(run):
    """Either end of the mirror, or a clone."""
    model = run.model
    return run.random.choice([each for each in (model.source, model.other, *model.clones) if each.instant])


def clone(run):
    model, original = run.model, _any_copy(run)
    made = Copy(original.site, f"c{run.seed}-{run.number}", original.instant)
    run.do(made, "clone", f"/{original.directory}", f"/{made.name}")
    run.do(made, "share create", f"/{made.name}")
    model.clones = [*model.clones, made][-_CLONES_MAX:]


def share_under_another_name(run):
    if run.model.clones:
        copy, name = run.random.choice(run.model.clones), f"r{run.seed}-{run.number}"
        run.do(copy, "share remove", copy.name, "--yes")
        run.do(copy, "mv", f"/{copy.directory}", f"/{name}")
        run.do(copy, "share create", f"/{name}")
        copy.name = copy.directory = name


def rename(run):
    """The directory of a target follows its share."""
    copy, name = _any_copy(run), f"n{run.seed}-{run.number}"
    run.do(copy, "share rename", copy.name, name)
    copy.name = name
    if (run.at(copy).point / name).exists():
        copy.directory = name


CHANGES = {
    upload: 2,
    delete: 1,
    set_policy: 4,
    set_top_mode: 1,
    add_user: 1,
    add_key: 2,
    revoke: 2,
    clone: 2,
    share_under_another_name: 1,
    rename: 1,
}
MIRROR_STEPS = {
    "alone": {interrupt: 3, transfer: 1},
    "following": {interrupt: 3, transfer: 1, promote: 1, switch: 2},
    "interrupted": {transfer: 1, promote: 2},
    "split": {revoke: 2, fail_back: 2},
}
"""By the state of the mirror. Both tables have the weights of the steps."""


# --- checks -------------------------------------------------------------------------------------


def _attempt(run, way, path):
    try:
        return way.read(path)
    except RefusedError as error:
        if error.kind != "denied":
            run.violation("error", f"{path}: {error}")
        return None


def _differences(run, copy, credentials):
    """The kind and the text of each read that does not end as the model says."""
    site, instant = run.at(copy), copy.instant or Instant()
    kind = "clone" if copy in run.model.clones else "source" if copy is run.model.source else "mirror"
    callers = [("anonymous", site.caller(None), lambda key: instant.read(key, None), "bucket policy")]
    callers.append(("anna by mount", Files(ANNA, point=site.point), instant.read_by_mount, "mode"))
    for each in credentials:
        way = site.caller(each.secret)
        if each.works[copy.site]:
            rule = "key policy" if each.policy else "bucket policy"
            callers.append((each.name, way, lambda key, each=each: instant.read(key, each), rule))
        elif each.works[copy.site] is False and each.is_revoked:
            callers.append((each.name, way, lambda _: None, "revocation"))
    for who, way, promised, rule in callers:
        top = copy.directory if rule == "mode" else copy.name
        for key in KEYS:
            found, wanted = _attempt(run, way, f"/{top}/{key}"), promised(key)
            if found != wanted:
                how = "narrower" if found is None else "wider" if wanted is None else "other"
                yield f"{how} {kind} ({rule})", f"{who} gets {found} for {copy.name}/{key} at {copy.site}"


def check(run):
    """Grants do not go along with a clone, so only guests and the admin read there."""
    model = run.model
    for copy in model.source, *[model.other] * (model.state != "alone"), *model.clones:
        credentials = [run.admins[copy.site], *(model.credentials if copy not in model.clones else ())]
        found = []

        def is_settled(copy=copy, credentials=credentials, found=found):
            run.at(copy).admin.call(f"HEAD /{copy.name}")  # the gateway then has its present configuration
            found[:] = _differences(run, copy, credentials)
            return all("revocation" not in kind or kind in run.violations for kind, _ in found)

        with suppress(AssertionError):
            wait_until(is_settled, "the gateway knows of all revocations", _KNOWN_S)
        for kind, text in found:
            run.violation(kind, text)
