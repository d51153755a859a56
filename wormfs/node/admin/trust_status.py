"""What `status` says about the cluster's CA, and about a date that is in doubt."""

import datetime
from collections.abc import Iterator

from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.security.ca import VALID_DAYS
from wormfs.security.clock_jump import deletions_held_until_s
from wormfs.security.credentials import own
from wormfs.security.trusted import by_ca

_NOTICE = datetime.timedelta(days=VALID_DAYS)


def trust_problems(cluster: Cluster, master: str) -> Iterator[Problem]:
    """Only what needs an admin. `master`: this node's name."""
    credentials = own()
    if credentials is None:
        return
    now = datetime.datetime.fromtimestamp(cluster.machine.now_ns() / 1e9, datetime.UTC)
    if until_s := deletions_held_until_s(now.timestamp()):
        until = datetime.datetime.fromtimestamp(until_s, datetime.UTC)
        text = (
            f"{master} found its certificate expired, and its clock shows {now:%Y-%m-%d}: no data is "
            f"deleted for its age before {until:%Y-%m-%d}"
        )
        yield Problem(Grade.NOTE, text, "if the date is wrong, set the clock", "ClockJumped", master)
    online = [node.number for node in cluster.nodes.trusted() if node.online]
    if not credentials.ca_sha256 and not any(map(cluster.nodes.authorities.get, online)):
        text = "no server that is online has the key of the cluster's CA, so no certificate can be renewed"
        remedy = "start a server that has the key; if it is lost, see `--new-ca` in `wormfs-node --help`"
        yield Problem(Grade.NOTE, text, remedy, "CertificateExpires", "the CA's key")
    _, *earlier = by_ca(credentials.trusted_pem)[0]
    for end in (each.not_valid_after_utc for each in earlier):
        if now < end < now + _NOTICE:
            text = f"earlier copies of the certificate of the cluster's CA expire on {end:%Y-%m-%d}"
            remedy = f"give S3 and REST clients, and browsers, the renewed {credentials.trusted_file}"
            yield Problem(Grade.NOTE, text, remedy, "CertificateExpires", "copies of the CA")
