"""The certificate that browsers see."""

import datetime
import ssl
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography import x509

from wormfs.core.errors import ConfigError
from wormfs.daemon.certificate import WebCertificate
from wormfs.security.ca import NODE_DNS_NAME, CertificateAuthority, key_pem, new_key
from wormfs.security.credentials import unauthenticated_context
from wormfs.settings.node import AdminConfig, NodeConfig

NOW = datetime.datetime.now(datetime.UTC)


def begun(home: Path, *names: str, file: Path | None = None) -> WebCertificate:
    admin = AdminConfig("0.0.0.0:7443", names=names, cert_file=file, key_file=file)
    return WebCertificate(NodeConfig(disks=(), home=home, admin=admin))


def shown(certificate: WebCertificate, authority: CertificateAuthority, host: str) -> x509.Certificate:
    """The certificate that a client gets who trusts the authority, and asks for the host."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = unauthenticated_context(authority.certificate_pem).wrap_bio(back, there, server_hostname=host)
    server = certificate.context.wrap_bio(there, back, server_side=True)
    for side in (client, server, client):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return x509.load_der_x509_certificate(client.getpeercert(binary_form=True) or b"")


def test_it_outlives_a_restart_but_not_its_names_or_its_time(tmp_path: Path) -> None:
    first = begun(tmp_path)
    authority = first.ca
    assert shown(begun(tmp_path), authority, "localhost") == shown(first, authority, "127.0.0.1")
    named = begun(tmp_path, "files.example.org", NODE_DNS_NAME)
    before = shown(named, authority, "files.example.org")
    with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):  # it must not pass for a node
        shown(named, authority, NODE_DNS_NAME)
    named.refresh(NOW + datetime.timedelta(days=330))
    renewed = x509.load_pem_x509_certificate((tmp_path / "security/web.pem").read_bytes())
    assert (renewed.not_valid_after_utc - before.not_valid_after_utc).days in (329, 330)


def test_a_server_without_the_clusters_ca_renews_its_own(tmp_path: Path) -> None:
    (tmp_path / "security").mkdir()
    expired = CertificateAuthority.form("web page", NOW - datetime.timedelta(days=4000))
    (tmp_path / "security/web-authority.pem").write_bytes(expired.pem)
    authority = begun(tmp_path).ca
    assert authority.fingerprint == expired.fingerprint
    assert begun(tmp_path).ca.certificate_pem == authority.certificate_pem
    shown(begun(tmp_path), authority, "localhost")


def test_an_own_certificate_is_followed_and_a_broken_one_is_not_taken(tmp_path: Path) -> None:
    authority, key, file = CertificateAuthority.form("public", NOW), new_key(), tmp_path / "own.pem"
    file.write_bytes(key_pem(key) + authority.issue_for_browsers(key, ["a.example"], NOW))
    certificate = begun(tmp_path, file=file)
    before = shown(certificate, authority, "a.example")
    file.write_bytes(b"half")
    with pytest.raises(ConfigError, match=r"check .*own\.pem"):
        certificate.refresh(NOW)
    assert shown(certificate, authority, "a.example") == before
    file.write_bytes(key_pem(key) + authority.issue_for_browsers(key, ["a.example"], NOW))
    certificate.refresh(NOW)
    assert shown(certificate, authority, "a.example") != before
