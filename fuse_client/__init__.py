"""The mount process. Importing any part of it loads the compiled extension first, before pyfuse3."""

import wormfs  # noqa: F401 - it installs the aliases of old names
from fuse_client import native as native
