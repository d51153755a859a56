"""Refuses a new policy if a part of it could never apply. Stored policies are read without these checks.

The messages name no resource, because `wormfs status` shows them to people who may see no paths.
"""

import json
import re
from collections.abc import Callable, Sequence
from functools import lru_cache

from wormfs.core.auth.identities import check_name
from wormfs.core.errors import InvalidError, S3Error
from wormfs.core.objects import policy_words as words
from wormfs.core.objects.grantees import name_in
from wormfs.core.objects.policy import (
    COPY_SOURCE,
    EXISTING_TAG,
    POLICY_MAX_BYTES,
    REQUEST_TAG,
    Statement,
    compact_policy,
    is_foreign,
    is_like,
    malformed_policy,
    may_match_bucket,
    may_match_objects,
    parse_policy,
)

_MEMBERS = {"Version", "Id", "ID", "Statement"}
_VERSIONS = ("2012-10-17", "2008-10-17", "")
_ACCOUNT_ROOT = re.compile(r"arn:aws:iam::[^:]*:root")
"""An Allow for it leaves the decision to the rights that the account gives its users. Grants do that here."""
_BUCKET_PATTERN = re.compile(r"([A-Za-z0-9._?-]|\$\{aws:username\})*(\*.*)?", re.DOTALL)
_WRITING = frozenset(each for each in words.ACTIONS if not each.startswith(("s3:get", "s3:list")))
_ACTIONS_WITH_KEY = {
    **dict.fromkeys(("s3:prefix", "s3:delimiter", "s3:max-keys"), words.LISTING_ACTIONS),
    **dict.fromkeys(("s3:versionid", EXISTING_TAG), words.OBJECT_ACTIONS),
    **dict.fromkeys((*words.WRITE_HEADER_KEYS, REQUEST_TAG), _WRITING),
    COPY_SOURCE: words.OBJECT_ACTIONS,  # a copy also reads its source
}
"""The condition keys that only some requests have."""


def check_bucket_policy(document: bytes, bucket: str) -> list[Statement]:
    """The statements of a policy for the bucket with this name. Raises S3Error."""
    statements = parse_policy(document)
    _check(document, statements, lambda each: _check_in_bucket(each, bucket))
    check_principals(statements, _can_name_user)
    return statements


def _can_name_user(name: str) -> bool:
    """The user need not exist yet: a policy holds for a user from the first login on."""
    try:
        check_name(name, "user")
    except InvalidError:
        return False
    return True


def check_principals(statements: Sequence[Statement], is_user: Callable[[str], bool]) -> None:
    """Raise S3Error unless each principal is `*`, a user, or in an Allow an account's root."""
    for number, statement in enumerate(statements, 1):
        names = statement.principals
        if statement.allows:
            names = [name_in(each) for each in names if not _ACCOUNT_ROOT.fullmatch(each)]
        unknown = [each for each in names if each != "*" and not is_user(each)]
        if unknown or not statement.principals:
            raise malformed_policy(
                f"statement {number}: the principal {''.join(unknown[:1])[:80]!r} is no user of this "
                "cluster: write * or arn:aws:iam:::user/NAME"
            )


def check_key_policy(text: str, bucket: str = "") -> None:
    """Raises S3Error. `bucket`: the only one that the key may use; empty: there is no such limit."""
    document = text.encode()
    _check(document, parse_policy(document, of_key=True), lambda each: _check_of_key(each, bucket))


def new_key_policy(text: str, most_bytes: int = POLICY_MAX_BYTES, bucket: str = "") -> str:
    """As `compact_policy`, for one that passes `check_key_policy`. Raises InvalidError."""
    compact = compact_policy(text, most_bytes)
    try:
        check_key_policy(text, bucket)
    except S3Error as error:
        raise InvalidError(f"this is no policy for a key: {error.message.partition(': ')[2]}") from None
    return compact


def _distinct(pairs: list[tuple[str, object]]) -> dict[str, object]:
    if len(found := dict(pairs)) < len(pairs):
        raise malformed_policy("an object has two members of one name, and only the last would count")
    return found


def _check(document: bytes, statements: Sequence[Statement], check: Callable[[Statement], None]) -> None:
    root = json.loads(document, object_pairs_hook=_distinct)
    if root.keys() - _MEMBERS or root.get("Version", "") not in _VERSIONS:
        raise malformed_policy(f"a policy has only Statement, Id, and the Version {_VERSIONS[0]}")
    for number, statement in enumerate(statements, 1):
        try:
            for pattern in _s3_actions(statement):
                if not _actions_like(pattern):
                    raise malformed_policy(f"there is no action {pattern[:60]!r}")
            if statement.resources:  # else it is about other services only
                check(statement)
                _check_conditions(statement)
        except S3Error as error:
            raise malformed_policy(f"statement {number}: {error.message.partition(': ')[2]}") from None


def _s3_actions(statement: Statement) -> list[str]:
    return [each for each in statement.actions if each == "*" or each.startswith("s3:")]


@lru_cache(maxsize=1024)
def _actions_like(pattern: str) -> frozenset[str]:
    return frozenset(each for each in words.ACTIONS if is_like(each, pattern))


def _all_actions(statement: Statement) -> frozenset[str]:
    named = frozenset[str]().union(*map(_actions_like, _s3_actions(statement)))
    return words.ACTIONS - named if statement.other_actions else named


def _fitting(statement: Statement, bucket: str) -> frozenset[str]:
    """The actions that can be about a resource of the statement in a bucket."""
    patterns = statement.resources
    if statement.other_resources:
        has_bucket = not any(is_like(bucket, each) for each in patterns)
        has_objects = not any(each.endswith("*") and is_like(f"{bucket}/", each) for each in patterns)
    else:
        has_bucket = any(may_match_bucket(each, bucket) for each in patterns)
        has_objects = any(may_match_objects(each, bucket) for each in patterns)
    fitting = words.BUCKET_ACTIONS if has_bucket else frozenset()
    return fitting | words.OBJECT_ACTIONS if has_objects else fitting


def _check_fit(statement: Statement, fitting: frozenset[str], *, of_each_action: bool) -> None:
    patterns = _s3_actions(statement)
    if of_each_action and not statement.other_actions:
        unfit = [each for each in patterns if not _fits(_actions_like(each), fitting)]
    else:
        unfit = [] if _fits(_all_actions(statement), fitting) else patterns or ["*"]
    if unfit:
        raise malformed_policy(
            f"the action {unfit[0][:60]!r} fits none of its resources: "
            "objects are arn:aws:s3:::BUCKET/*, and the bucket itself is arn:aws:s3:::BUCKET"
        )


def _fits(actions: frozenset[str], fitting: frozenset[str]) -> bool:
    """A pattern that also matches actions on buckets or objects must fit by one of those."""
    return (
        not fitting.isdisjoint(actions - words.OTHER_ACTIONS) or frozenset() < actions <= words.OTHER_ACTIONS
    )


def _check_in_bucket(statement: Statement, bucket: str) -> None:
    if any(is_foreign(each, bucket) for each in statement.resources):
        raise malformed_policy(f"a resource names another bucket than {bucket}")
    _check_fit(statement, _fitting(statement, bucket), of_each_action=True)


def _check_of_key(statement: Statement, bucket: str) -> None:
    """IAM and MinIO take an Allow with actions that fit no resource. It gives less, so one must fit here."""
    heads = [each.partition("/")[0] for each in statement.resources]
    if not all(each and _BUCKET_PATTERN.fullmatch(each) for each in heads):
        raise malformed_policy("a resource has no bucket's name after arn:aws:s3:::")
    is_plain_denial = not (statement.allows or statement.other_resources)
    if bucket and is_plain_denial and all(is_foreign(each, bucket) for each in statement.resources):
        raise malformed_policy(f"it denies something in another bucket than the key's only one, {bucket}")
    if statement.other_resources:
        fitting = _fitting(statement, "\0") | {words.LIST_ALL}  # some bucket that it does not name
    else:
        fitting = frozenset[str]().union(*[_fitting(statement, each.replace("*", "")) for each in heads])
        if any(each.endswith(("/", "/*")) and each.count("/") == 1 for each in statement.resources):
            fitting |= words.BUCKET_ACTIONS  # as at MinIO
        if statement.allows or any(is_like("*/", each) for each in statement.resources):
            fitting |= {words.LIST_ALL}
    _check_fit(statement, fitting, of_each_action=not statement.allows)


def _check_conditions(statement: Statement) -> None:
    for operator, _, key, values in statement.tests:
        name, slash, tag = key.partition("/")
        is_header = key in words.HEADER_KEYS or key.startswith(words.HEADER_KEY_PREFIXES)
        if (key.startswith("s3:x-amz-") and not is_header) or (slash and not tag):
            raise malformed_policy(f"there is no condition key {key[:60]!r}")
        if _all_actions(statement).isdisjoint(_ACTIONS_WITH_KEY.get(name + slash, words.ACTIONS)):
            raise malformed_policy(f"none of its actions has the condition key {name[:60]!r}")
        is_boolean = operator in ("Bool", "Null") or (key == "aws:securetransport" and "Like" not in operator)
        if is_boolean and not {each.lower() for each in values} <= {"true", "false"}:
            raise malformed_policy(f"{operator} on {name[:60]!r} takes true or false")
        if not _suits(operator, key, values):
            raise malformed_policy(f"{operator} can never match {name[:60]!r} with these values")


def _suits(operator: str, key: str, values: Sequence[str]) -> bool:
    if operator.endswith("IpAddress"):
        return key == "aws:sourceip"
    if key == "aws:sourceip":  # a network is no text that an address could equal
        return operator != "Bool" and not any("/" in each for each in values)
    if key == "aws:securetransport" and operator.endswith("Equals"):
        return all(each.islower() for each in values)
    return operator != "Bool" or key not in ("aws:referer", "aws:useragent", "aws:username")
