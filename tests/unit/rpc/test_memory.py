"""A server frees old cyclic garbage also while it allocates little."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.process

PROGRAM = """
import gc, threading, weakref
from wormfs.rpc import memory

class Client:
    pass

memory.FULL_PAUSE_S = 0.01
memory.collect_rarely()
for _ in range(2):
    client, freed = Client(), threading.Event()
    client.parts = [client]
    weakref.finalize(client, freed.set)
    gc.collect()  # it has lived long enough for the oldest generation
    del client
    print(freed.wait(20))
"""


def test_a_closed_client_is_freed_without_further_allocations():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["True", "True"]
