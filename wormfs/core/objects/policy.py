"""Bucket policies, in AWS's JSON. A policy with anything that cannot be evaluated here is refused.

The policy of an S3 key or of a session only narrows what the key's user may do. It is read as MinIO reads it,
except that no statement about objects allows deleting their versions.

A policy names buckets, and a bucket can get another name. `Resource` says how that is decided.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Any, NamedTuple

from wormfs.core.errors import InvalidError, S3Error
from wormfs.core.objects.documents import not_implemented
from wormfs.core.objects.policy_words import OPERATOR, UNSUPPORTED_KEY

POLICY_MAX_BYTES = 20 * 1024
USER_ARN_END = ":user/"
BUCKET_ARN = "arn:aws:s3:::"
COPY_SOURCE = "s3:x-amz-copy-source"
SOURCE_NAMES = "source names"
"""In a copy's context: the former names of its source's bucket, with spaces between them."""
CALL = "call"
"""In a request's context: one of policy_words.CALL_ACTIONS, without `s3:`."""
ALIASES = "WormFSAliases"
"""The member of a key's stored policy that has its `ShareAliases`. Older releases ignore it."""
_USERNAME = "${aws:username}"
_VERSIONS = re.compile("Versions?")
_FIELDS = {"Sid", "Effect", "Principal", "Action", "NotAction", "Resource", "NotResource", "Condition"}
_KEYS = {
    *(f"aws:{each}" for each in ("referer", "securetransport", "sourceip", "useragent", "username")),
    *(f"s3:{each}" for each in ("delimiter", "max-keys", "prefix", "versionid", "if-match", "if-none-match")),
}
_OTHER_SERVICES = ("admin:", "kms:", "sts:", "s3tables:", "s3vectors:", "s3express:")
EXISTING_TAG, REQUEST_TAG = "s3:existingobjecttag/", "s3:requestobjecttag/"
_KEY_PREFIXES = ("s3:x-amz-", EXISTING_TAG, REQUEST_TAG)
SHORT_POLICY_MAX_BYTES = 2048
"""As at AWS. For sessions, which carry it in each request, and for keys that users make themselves."""
_HARMLESS = ("GetBucketLocation", "CreateBucket")
"""Clients ask for these before their first request. For a bucket that exists they change nothing."""
_IMPLIED_BY = {"GetObjectVersion": "GetObject", "ListBucketVersions": "ListBucket"}
_READING = ("s3:get", "s3:list")


def is_like(text: str, pattern: str) -> bool:
    """Match with the wildcards `*` and `?`. fnmatch does not backtrack exponentially."""
    return fnmatchcase(text, pattern.replace("[", "[[]"))


def may_match_bucket(pattern: str, bucket: str) -> bool:
    """Whether a pattern of resources matches the bucket itself, for some user."""
    return is_like(bucket, pattern.replace(_USERNAME, "*"))


def may_match_objects(pattern: str, bucket: str) -> bool:
    """Whether it matches any key in the bucket, for some user. A `*` also matches slashes."""
    fixed, star, _ = pattern.replace(_USERNAME, "*").partition("*")
    start = f"{bucket}/"
    common = min(len(fixed), len(start))
    return is_like(start[:common], fixed[:common]) and (bool(star) or len(fixed) > len(start))


def is_foreign(pattern: str, bucket: str) -> bool:
    """Whether it is about other buckets only."""
    return not (may_match_bucket(pattern.removesuffix("/"), bucket) or may_match_objects(pattern, bucket))


class BucketNames(NamedTuple):
    """What a bucket is and was called (bucket_names.py)."""

    name: str
    share: int = 0
    former: tuple[str, ...] = ()
    """Of its directory, and of those that it is a copy of."""
    in_policy: str = ""
    """The name for which its policy was written; empty: `name`."""


class Resource(NamedTuple):
    """What a request is about, under the names by which one policy knows the bucket.

    A pattern that gives rights (in Resource of an Allow, or NotResource of a Deny) counts only under a name
    that the policy's author meant. One that takes rights away counts under every name in question.
    """

    bucket: str
    suffixes: tuple[str, ...]  # `/key`; empty for the bucket itself
    meant: tuple[str, ...]
    all_names: tuple[str, ...]

    def names(self, *, gives_rights: bool) -> tuple[str, ...]:
        """Those under which a pattern counts."""
        return self.meant if gives_rights else self.all_names


def _is_in_network(text: str, network: str) -> bool:
    try:
        return ip_address(text) in ip_network(network, strict=False)
    except ValueError:
        return False


def _equal_words(text: str, wanted: str) -> bool:
    return text.lower() == wanted.lower()


_OPERATORS: dict[str, Callable[[str, str], bool]] = {
    "StringEquals": str.__eq__,
    "StringNotEquals": str.__eq__,
    "StringEqualsIgnoreCase": _equal_words,
    "StringNotEqualsIgnoreCase": _equal_words,
    "StringLike": is_like,
    "StringNotLike": is_like,
    "IpAddress": _is_in_network,
    "NotIpAddress": _is_in_network,
    "Bool": _equal_words,
    "Null": _equal_words,
}


class _Test(NamedTuple):
    operator: str
    if_exists: bool
    key: str
    values: list[str]

    @property
    def limits_network(self) -> bool:
        """Whether few addresses meet it. As AWS does, this takes a network above /8 for everybody."""
        return (self.operator, self.key) == ("IpAddress", "aws:sourceip") and all(
            network.prefixlen >= network.max_prefixlen // 4
            for network in (ip_network(each, strict=False) for each in self.values)
        )

    def holds(self, context: Mapping[str, str], account: str, resource: Resource, *, allows: bool) -> bool:
        found, is_negated = context.get(self.key), "Not" in self.operator
        if self.operator == "Null":
            found = str(found is None)
        if found is None:
            return self.if_exists or is_negated
        texts, compare = [found], _OPERATORS[self.operator]
        if self.key == COPY_SOURCE and self.operator != "Null":
            (bucket, slash, key), gives_rights = found.partition("/"), allows != is_negated
            names = resource.names(gives_rights=gives_rights) if bucket == resource.bucket else (bucket,)
            former = [] if gives_rights else context.get(SOURCE_NAMES, "").split()
            texts = [name + slash + key for name in (*names, *former)]
        values = _for_account(self.values, account)
        return any(compare(text, each) for each in values for text in texts) != is_negated


class Statement(NamedTuple):
    """One statement, checked."""

    allows: bool
    principals: list[str]  # accounts, or `*`
    actions: list[str]
    other_actions: bool  # NotAction
    resources: list[str]
    other_resources: bool
    tests: list[_Test]

    @property
    def looks_at_tags(self) -> bool:
        """Whether it depends on the tags that an object has."""
        return any(each.key.startswith(EXISTING_TAG) for each in self.tests)

    @property
    def is_public(self) -> bool:
        """Whether it lets everybody in, from anywhere."""
        return self.allows and "*" in self.principals and not any(each.limits_network for each in self.tests)

    @property
    def admits_users(self) -> bool:
        """Whether it lets users in by name."""
        return self.allows and any(each != "*" for each in self.principals)

    @property
    def resources_give_rights(self) -> bool:
        """Whether a request gains by matching one of its resources."""
        return self.allows != self.other_resources

    def names(self, action: str) -> bool:
        """Whether it is about an action, such as `s3:getobject`."""
        return any(is_like(action, each) for each in self.actions) != self.other_actions

    def reaches(self, account: str, bucket: str) -> bool:
        """Whether it may be about a bucket, or about any of its objects."""
        patterns = _for_account(self.resources, account)
        return self.other_resources or any(is_like(bucket, each.partition("/")[0]) for each in patterns)

    def applies(
        self,
        account: str,
        action: str,
        resource: Resource,
        context: Mapping[str, str],
        grantee: str = "",
    ) -> bool:
        """`account`: empty if anonymous. `context`: the condition keys, in lowercase.

        `grantee`: the account's id, by which a bucket's Allow names it (grantees.py).
        """
        return (
            ("*" in self.principals or (grantee or account) in self.principals)
            and self.names(f"s3:{action.lower()}")
            and any(
                is_like(name + suffix, each)
                for each in _for_account(self.resources, account)
                for name in resource.names(gives_rights=self.resources_give_rights)
                for suffix in resource.suffixes
            )
            != self.other_resources
            and all(each.holds(context, account, resource, allows=self.allows) for each in self.tests)
        )

    def denies(self, account: str, action: str, resource: Resource, context: Mapping[str, str]) -> bool:
        """As `applies`, for a Deny. It covers versions, too: else a version id would evade it."""
        if self.allows:
            return False
        actions = {action}
        if not self.other_actions:
            calls = {call := context.get(CALL, ""), _VERSIONS.sub("", call)}
            actions |= {_VERSIONS.sub("", action), *(c for c in calls if f"s3:{c.lower()}" in self.actions)}
        return any(self.applies(account, each, resource, context) for each in actions)


def restricted_names(statements: Sequence[Statement], bucket: str) -> tuple[str, ...]:
    """For each other bucket in which a bucket's policy takes rights away, a name that its pattern matches.

    A copy that an older release has made does not know its original's name: only the policy has it.
    A policy that names its own bucket is no such copy, but was written for several buckets.
    """
    if any(each.partition("/")[0].rstrip("*") == bucket for one in statements for each in one.resources):
        return ()
    patterns = [each for one in statements if not one.resources_give_rights for each in one.resources]
    heads = {each.partition("/")[0] for each in patterns if is_foreign(each, bucket)}
    return tuple(sorted(each.replace("*", "") for each in heads))


def _for_account(patterns: Sequence[str], account: str) -> list[str]:
    return [each.replace(_USERNAME, account) for each in patterns if account or _USERNAME not in each]


def malformed_policy(why: str) -> S3Error:
    """The error for a policy that is not valid."""
    return S3Error.of("MalformedPolicy", why)


def parse_policy(document: bytes, *, of_key: bool = False) -> list[Statement]:
    """The statements. Raises S3Error.

    `of_key`: they have no principal, and may also be about other services, such as MinIO's `admin:`.
    """
    if len(document) > POLICY_MAX_BYTES:
        raise malformed_policy(f"a policy has at most {POLICY_MAX_BYTES} bytes")
    try:
        found = json.loads(document)["Statement"]
        return [_statement(each, of_key=of_key) for each in (found if isinstance(found, list) else [found])]
    except KeyError as error:
        raise malformed_policy(f"the policy lacks {error}") from None
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise malformed_policy(f"the policy cannot be read: {str(error)[:100]}") from None


def _texts(value: object) -> list[str]:
    values = value if isinstance(value, list) else [value]
    if not values or not all(isinstance(each, str | int) for each in values):
        raise malformed_policy("a field has a text, or a list of texts")
    if any("${" in str(each).replace(_USERNAME, "") for each in values):
        raise not_implemented(f"other policy variables than {_USERNAME}")
    return [str(each).lower() if isinstance(each, bool) else str(each) for each in values]


def _principals(principal: Any) -> list[str]:
    principal = {"AWS": "*"} if principal == "*" else principal
    if principal.keys() - {"AWS", "CanonicalUser", "Service", "Federated"}:
        raise malformed_policy('a Principal is * or {"AWS": "arn:aws:iam:::user/NAME"}')
    if principal.keys() - {"AWS", "CanonicalUser"}:
        raise not_implemented("other principals than accounts and *")
    principals = [each.rpartition(USER_ARN_END)[2] for names in principal.values() for each in _texts(names)]
    if not all(principals):
        raise malformed_policy("a principal is * or arn:aws:iam:::user/NAME")
    return principals


def _statement(fields: dict[str, Any], *, of_key: bool) -> Statement:
    if fields.keys() - _FIELDS or fields["Effect"] not in ("Allow", "Deny"):
        raise malformed_policy(
            f"a statement has the Effect Allow or Deny, and only {', '.join(sorted(_FIELDS))}"
        )
    if {"Action", "NotAction"} <= fields.keys() or {"Resource", "NotResource"} <= fields.keys():
        raise malformed_policy("a statement cannot have both a field and its negation")
    if of_key and "Principal" in fields:
        raise malformed_policy("the policy of a key has no Principal")
    principals = ["*"] if of_key else _principals(fields["Principal"])
    actions = [each.lower() for each in _texts(fields.get("NotAction") or fields["Action"])]
    foreign = [each for each in actions if each != "*" and not each.startswith("s3:")]
    if not all(of_key and each.startswith(_OTHER_SERVICES) for each in foreign):
        raise malformed_policy("an action begins with s3:")
    if foreign == actions and "NotAction" not in fields:
        return Statement(fields["Effect"] == "Allow", principals, actions, False, [], False, [])
    resources = _texts(fields.get("NotResource") or fields["Resource"])
    if not all(each == "*" or each.startswith(BUCKET_ARN) for each in resources):
        raise malformed_policy(f"a resource begins with {BUCKET_ARN}")
    return Statement(
        fields["Effect"] == "Allow",
        principals,
        actions,
        "NotAction" in fields,
        [each.removeprefix(BUCKET_ARN) for each in resources],
        "NotResource" in fields,
        [
            _test(operator, key.lower(), _texts(values))
            for operator, tests in fields.get("Condition", {}).items()
            for key, values in tests.items()
        ],
    )


def _test(operator: str, key: str, values: list[str]) -> _Test:
    plain, has_key = operator.removesuffix("IfExists"), key in _KEYS or key.startswith(_KEY_PREFIXES)
    if not OPERATOR.fullmatch(operator):
        raise malformed_policy(f"there is no condition operator {operator[:40]!r}")
    if not has_key and not UNSUPPORTED_KEY.fullmatch(key):
        raise malformed_policy(f"there is no condition key {key[:60]!r}")
    if plain not in _OPERATORS or not has_key:
        raise not_implemented(f"the condition {operator[:40]!r} on {key[:60]!r}")
    if plain.endswith("IpAddress"):
        for each in values:
            ip_network(each, strict=False)
    return _Test(plain, plain != operator, key, values)


class ShareAliases(NamedTuple):
    """The names by which a key's policy knows shares, where these are not their present ones."""

    by_share: Mapping[int, tuple[str, ...]] = {}
    is_mirrored: bool = False
    """The key was made in another cluster, so the present names of this one mean nothing to its policy."""

    def meant(self, bucket: BucketNames) -> tuple[str, ...]:
        """The names under which the policy gives rights to a bucket. Only `*` matches the empty one."""
        present = () if self.is_mirrored else (bucket.name,)
        return tuple(dict.fromkeys((*self.by_share.get(bucket.share, ()), *present))) or ("",)


def split_aliases(stored: str) -> tuple[str, ShareAliases]:
    """A key's policy as it was given, and its aliases. Raises S3Error."""
    if ALIASES not in stored:
        return stored, ShareAliases()
    try:
        root = json.loads(stored)
        found = root.pop(ALIASES, {})
        by_share = {int(share): tuple(map(str, names)) for share, names in found.get("shares", {}).items()}
    except ValueError, TypeError, AttributeError, RecursionError:
        raise malformed_policy(f"its {ALIASES} cannot be read") from None
    return _compact(root), ShareAliases(by_share, bool(found.get("mirrored")))


def with_aliases(policy: str, aliases: ShareAliases) -> str:
    """The reverse of `split_aliases`."""
    stored = {"shares": dict(sorted(aliases.by_share.items())), "mirrored": aliases.is_mirrored}
    return _compact(json.loads(policy) | {ALIASES: stored})


def _compact(root: object) -> str:
    return json.dumps(root, separators=(",", ":"))


class KeyPolicy:
    """Raises S3Error if the text is no policy. A bucket is given by its names, or by its only one."""

    def __init__(self, text: str) -> None:
        self.text, self.aliases = split_aliases(text)
        self.statements = parse_policy(self.text.encode(), of_key=True)

    def _resource(self, bucket: BucketNames | str, key: str) -> Resource:
        names = BucketNames(bucket) if isinstance(bucket, str) else bucket
        meant = self.aliases.meant(names)
        suffixes = (f"/{key}",) if key else ("", "/")
        return Resource(names.name, suffixes, meant, tuple({*meant, names.name, *names.former}))

    def allows(
        self, account: str, action: str, bucket: BucketNames | str, key: str, context: Mapping[str, str]
    ) -> bool:
        """`key`: empty for an action on the bucket, which `BUCKET/*` covers, too."""
        if self.denies(account, action, bucket, key, context):
            return False
        resource = self._resource(bucket, key)
        if action in _HARMLESS:
            allowing = [each for each in self.statements if each.allows]
            return any(each.reaches(account, name) for each in allowing for name in resource.meant)
        return any(
            self._grants(account, each, resource, context)
            for each in {action, _IMPLIED_BY.get(action, action)}
        )

    def allows_creating(self, account: str, bucket: str, context: Mapping[str, str]) -> bool:
        """Whether it allows to make a bucket that does not exist yet."""
        is_granted = self._grants(account, "CreateBucket", self._resource(bucket, ""), context)
        return is_granted and not self.denies(account, "CreateBucket", bucket, "", context)

    def shows(self, account: str, bucket: BucketNames | str, context: Mapping[str, str]) -> bool:
        """Whether ListBuckets has a bucket: all of them, or else those that the policy lets the key use."""
        return self.allows(account, "ListAllMyBuckets", "*", "", context) or self.allows(
            account, "GetBucketLocation", bucket, "", context
        )

    def denies(
        self, account: str, action: str, bucket: BucketNames | str, key: str, context: Mapping[str, str]
    ) -> bool:
        """Whether a statement forbids the action."""
        resource = self._resource(bucket, key)
        return any(each.denies(account, action, resource, context) for each in self.statements)

    def _grants(self, account: str, action: str, resource: Resource, context: Mapping[str, str]) -> bool:
        return any(
            each.allows and each.applies(account, action, resource, context) for each in self.statements
        )

    @property
    def denies_sessions(self) -> bool:
        """Whether it forbids AssumeRole. Conditions count as met."""
        general = [
            each for each in self.statements if each.resources in ([], ["*"]) and not each.other_resources
        ]
        return any(not each.allows and each.names("sts:assumerole") for each in general)

    @property
    def withholds_objects(self) -> bool:
        """Whether it denies anything in a bucket that it lets the key change.

        If so, a lifecycle rule or a bucket policy could get the key what it is denied.
        """
        return not all(_is_harmless_with_configuration(each) for each in self.statements)


def _is_harmless_with_configuration(statement: Statement) -> bool:
    if statement.other_actions:
        return False
    actions = [each for each in statement.actions if each == "*" or each.startswith("s3:")]
    if not actions or (statement.allows and all(each.startswith(_READING) for each in actions)):
        return True
    resources = statement.resources
    return (
        statement.allows
        and not (statement.tests or statement.other_resources)
        and any(is_like("s3:*", each) for each in actions if each.endswith("*"))
        and all(
            each.partition("/")[2] == "*" if "/" in each else each.endswith("*") or f"{each}/*" in resources
            for each in resources
        )
    )


@lru_cache(maxsize=1024)
def key_policy(text: str) -> KeyPolicy:
    """The parsed policy. Raises S3Error."""
    return KeyPolicy(text)


def compact_policy(text: str, most_bytes: int = POLICY_MAX_BYTES) -> str:
    """A policy to store, without white space. Raises InvalidError if it is none, or too long."""
    try:
        given = KeyPolicy(text).text
    except S3Error as error:
        raise InvalidError(f"this is no policy for a key: {error.message.partition(': ')[2]}") from None
    compact = _compact(json.loads(given.encode()))
    if len(compact) > most_bytes:
        raise InvalidError(f"this policy may have {most_bytes} bytes, without white space")
    return compact
