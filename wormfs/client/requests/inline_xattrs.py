"""Turns changes of ACLs and file capabilities, which programs make as extended attributes, into SetAttr."""

import stat
from contextlib import suppress
from typing import Any

from wormfs.core.auth.acls import checked_acl, split_acl
from wormfs.core.errors import InvalidError, NotSupportedError
from wormfs.core.model.inline_xattrs import ACCESS_ACL, CAPABILITY, DEFAULT_ACL, INLINE_FIELDS
from wormfs.core.namespace.xattrs import XATTR_REPLACE, check_xattr_flags, inline_values, set_inline
from wormfs.rpc.v1.filesystem_pb2 import SetAttrRequest
from wormfs.rpc.v1.types_pb2 import Attributes


def setattr_fields(found: Attributes, name: bytes, value: bytes, flags: int = 0) -> dict[str, Any]:
    """The fields that set an inline attribute, or remove it if `value` is empty. There may be none.

    Raises ExistsError and NoXattrError only for file capabilities, as Linux does.
    """
    fields: dict[str, Any] = {INLINE_FIELDS[name]: value}
    if name == CAPABILITY:
        check_xattr_flags(found.inode, name, flags if value else XATTR_REPLACE, name in inline_values(found))
    elif name == DEFAULT_ACL and not value and not stat.S_ISDIR(found.mode):
        return {}
    elif name == ACCESS_ACL and value:
        with suppress(InvalidError):  # the rule reports it, after the check of permissions
            mode, stored = split_acl(found.mode, checked_acl(value))
            if not stored:  # `cp -p` sets every mode so, and that must work with a master that knows no ACLs
                fields["mode"] = stat.S_IMODE(mode)
    return fields


def check_stored(request: SetAttrRequest, after: Attributes) -> None:
    """Raise NotSupportedError if a server has ignored the inline attributes of a request."""
    values = request.access_acl, request.default_acl, request.capability
    if any(values) and not after.inline_xattrs and set_inline(after.mode, b"", *values)[1]:
        raise NotSupportedError("the cluster knows neither ACLs nor file capabilities: upgrade its nodes")
