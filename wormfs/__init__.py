"""WormFS, a distributed file system."""

import sys

from wormfs.aliases import AliasFinder

sys.meta_path.insert(0, AliasFinder())
