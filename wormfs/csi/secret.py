"""The controller's identity, as a Secret of Kubernetes. So the controller needs no volume of its own."""

import base64
import tempfile
from pathlib import Path
from typing import Any

import trio

from wormfs.client.calls import Target, call_master, master_map, master_of
from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import access_pb2, enrollment_pb2

SECRET_NAME = "wormfs-csi-controller"
_TOKEN_VALID_S = 600


def controller_secret(target: Target, name: str) -> dict[str, Any]:
    """Make an administrator's identity with this name, and return its manifest. Raises WormError."""
    kind = enrollment_pb2.MACHINE_KIND_CLIENT
    request = enrollment_pb2.CreateTokenRequest(kind=kind, valid_s=_TOKEN_VALID_S, name=name)
    joiner = Joiner(parse_token(call_master(target, m.ENROLLMENT_CREATE_TOKEN, request).text), Kind.CLIENT)
    known = (*target.addresses, *master_of(master_map(target)).addresses)
    with tempfile.TemporaryDirectory() as folder:
        made = trio.run(join, joiner, [each for each in known if not each.startswith("unix:")], Path(folder))
        data = {
            file.name: base64.b64encode(file.read_bytes()).decode() for file in Path(folder).glob("*.pem")
        }
    rights = access_pb2.SetRightsRequest(
        identity=made.identity.short, role=access_pb2.ROLE_ADMIN, all_files=True
    )
    call_master(target, m.ACCESS_SET_RIGHTS, rights)
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET_NAME}, "data": data}
