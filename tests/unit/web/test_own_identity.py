"""The web page of a revoked node must not reach the master of the same machine as root."""

import sys
from types import SimpleNamespace

from wormfs.core.auth.identities import Identity, Kind
from wormfs.rpc.local_identity import must_show
from wormfs.web import __main__ as admin


def test_the_admin_process_shows_its_identity_to_other_nodes_only(tmp_path, monkeypatch):
    file, shown = tmp_path / "node.yaml", []
    file.write_text("disks: /srv/a\nunix_socket: /run/own.sock\n", encoding="utf-8")
    credentials = SimpleNamespace(identity=Identity("c", Kind.NODE, "node-2"))

    async def serve(*_):
        shown.extend(must_show(credentials, f"unix:/run/{name}.sock") for name in ("own", "other"))

    monkeypatch.setattr(admin, "_run", serve)
    for name in ("become_node_user", "raise_mmap_threshold", "set_up_logging"):
        monkeypatch.setattr(admin, name, lambda *_, **__: None)  # they change the whole process
    monkeypatch.setattr(sys, "argv", ["admin", "--config", str(file)])
    assert (admin.main(), shown) == (0, [False, True])
