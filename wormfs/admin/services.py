"""The parts of the admin process that all requests share."""

import trio

from wormfs.admin.files.links import Links
from wormfs.admin.files.places import Places
from wormfs.admin.files.sessions import Sessions
from wormfs.admin.http.certificate import WebCertificate
from wormfs.admin.live.cluster_watch import ClusterWatch
from wormfs.admin.live.folder_watch import FolderWatches
from wormfs.admin.live.journal import Journal
from wormfs.admin.visitors import OwnNode
from wormfs.settings.node import NodeConfig


class Services:
    """Their tasks run in `nursery`."""

    def __init__(self, config: NodeConfig, certificate: WebCertificate, nursery: trio.Nursery) -> None:
        self.config = config
        self.certificate = certificate
        self.node = OwnNode(config.stream_addresses()[:1], nursery)
        sessions = Sessions(self.node.addresses, f"web page of {config.name}", nursery)
        self.places = Places(self.node, sessions)
        self.links = Links(lambda: certificate.authority.secret_for("sharing links"))
        self.journal = Journal()
        self.cluster_watch = ClusterWatch(self.node, self.journal, nursery)
        self.folder_watches = FolderWatches(self.places, self.journal, nursery)
