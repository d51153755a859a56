"""The parts of the admin process that all requests share."""

import trio

from wormfs.daemon.certificate import WebCertificate
from wormfs.daemon.visitors import OwnNode
from wormfs.settings.node import NodeConfig
from wormfs.web.files.links import Links
from wormfs.web.files.places import VisitorPaths
from wormfs.web.live.cluster_watch import ClusterWatch
from wormfs.web.live.folder_watch import FolderWatches
from wormfs.web.live.journal import EventJournal
from wormfs.web.openapi_cache import OpenApiCache


class WebServices:
    """Their tasks run in `nursery`."""

    def __init__(self, config: NodeConfig, certificate: WebCertificate, nursery: trio.Nursery) -> None:
        self.config = config
        self.certificate = certificate
        self.node = OwnNode(config.stream_addresses()[:1], nursery)
        self.places = VisitorPaths(self.node, f"web page of {config.name}")
        nursery.start_soon(self.places.sessions.run)
        self.links = Links(lambda: certificate.ca.secret_for("sharing links"))
        # Another secret, so that a record from a backup of the metadata is no working link.
        self.link_notes = Links(lambda: certificate.ca.secret_for("notes of sharing links"))
        self.journal = EventJournal()
        self.cluster_watch = ClusterWatch(self.node, self.journal, nursery)
        self.folder_watches = FolderWatches(self.places, self.journal, nursery)
        self.openapi = OpenApiCache(nursery)
