"""Loads the compiled extension globally, so that pyfuse3, imported later, calls its functions.

setup.py builds it from requests.c. Without it `requests` is None.
"""

import os
import sys

_before = sys.getdlopenflags()
sys.setdlopenflags(os.RTLD_NOW | os.RTLD_GLOBAL)
try:
    from fuse_client.native import requests
except ImportError:
    requests = None  # type: ignore[assignment]
finally:
    sys.setdlopenflags(_before)
