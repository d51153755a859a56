"""No text of a user becomes a setting, and the list of exports stays consistent."""

from dataclasses import replace
from functools import partial

import pytest

from wormfs.core.errors import ConfigError, InvalidError, NotFoundError
from wormfs.exports.folder import change_exports, files_of, read_exports, with_export, without_export
from wormfs.exports.model import Export, Protocol

SMB = Export(Protocol.SMB, "office", "/mnt/w", "/mnt/w/office")
NFS = replace(SMB, protocol=Protocol.NFS, networks=("192.0.2.0/24",))


def add(folder, export):
    change_exports(folder, export.protocol, partial(with_export, new=export))


@pytest.mark.parametrize("syntax", [*"\n\r\t\0\"'`$%;#[]{}*|<>\u2028\udcff", "\\\n", "  "])
def test_syntax_is_refused_in_every_text(syntax):
    for tail in (syntax, f"{syntax}x"):
        for given in (
            {"share": f"a{tail}"},
            {"path": f"/a{tail}"},
            {"mount": f"/a{tail}"},
            {"users": (f"a{tail}",)},
            {"groups": (f"a{tail}",)},
            {"networks": (f"fe80::1%{tail}",)},
            {"listen": f"[fe80::1%{tail}]:445"},
        ):
            with pytest.raises(InvalidError) as caught:
                replace(SMB, **given)
            assert len(caught.value.message.splitlines()) == 1


@pytest.mark.parametrize(
    "given",
    [
        {"path": "/a\\"},
        {"path": "/a" * 300},
        {"users": ("@staff",)},
        {"users": ("a",) * 101},
        {"networks": ("192.0.2.1/24",)},
        {"listen": "host:445"},
        {"listen": "127.0.0.1:0"},
    ],
)
def test_doubtful_values_are_refused(given):
    with pytest.raises(InvalidError):
        replace(SMB, **given)


def test_accounts_of_domains_are_quoted():
    export = replace(SMB, users=("jörg@example.org",), groups=("CORP\\Domain Users",))
    text = files_of([export], Protocol.SMB)["smb.conf"]
    assert 'valid users = "jörg@example.org" "+CORP\\Domain Users"\n' in text


@pytest.mark.parametrize(
    ("second", "said"),
    [
        (replace(SMB, share="Global"), "reserved"),
        (replace(SMB, share="OFFICE"), "ignores case"),
        (replace(NFS, share="b", mount="/mnt/b"), "one mount"),
        (replace(NFS, networks=("2001:db8::/120",)), "prefix"),
        (replace(NFS, networks=("0.0.0.0",)), "no machine"),
    ],
)
def test_a_refused_export_changes_no_file(tmp_path, second, said):
    add(tmp_path, SMB)
    add(tmp_path, NFS)
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    with pytest.raises(InvalidError, match=said):
        add(tmp_path, second)
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before


def test_a_server_keeps_its_address_and_a_share_its_last_options(tmp_path):
    for export in (replace(SMB, listen="::1", read_only=True), NFS, SMB):
        add(tmp_path, export)
    assert read_exports(tmp_path) == [NFS, replace(SMB, listen="[::1]:445")]
    with pytest.raises(NotFoundError):
        without_export([NFS], Protocol.SMB, "office")


def test_the_id_in_file_handles_does_not_depend_on_other_exports():
    alone = files_of([NFS], Protocol.NFS)["ganesha.conf"].partition("EXPORT")[2]
    assert files_of([replace(NFS, share="a"), NFS], Protocol.NFS)["ganesha.conf"].endswith(alone)


@pytest.mark.parametrize("text", ["", "[]", '{"exports": [{}]}', '{"exports": [1]}'])
def test_a_damaged_list_is_reported(tmp_path, text):
    (tmp_path / "exports.json").write_text(text)
    with pytest.raises(ConfigError, match="damaged"):
        add(tmp_path, SMB)
