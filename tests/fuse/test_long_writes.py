"""The mount reads a long write to where it expects it. Whatever comes instead must arrive whole, too."""

import os
from pathlib import Path
from random import Random

import pytest

from fuse_client.notify import kernel_version
from tests.support.clusters.harness import mount_pid

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(180)]
MIB = 1 << 20
LENGTHS = (1, 4096, 65_536, 65_537, 131_072, 300_001, MIB, MIB, MIB)


@pytest.mark.parametrize("seed", range(2))
def test_any_request_may_interrupt_a_sequential_writer(cluster, seed):
    made, random = cluster(nodes=1, disks=3), Random(seed)
    one, two = made.mount("one"), made.mount("two")
    files = [(one / name).open("w+b", 0) for name in "ab"]
    contents, ends, links, current = [bytearray(), bytearray()], [0, 0], {}, 0
    for step in range(400):
        match random.randrange(16):
            case 0:
                current ^= 1
            case 1 | 2:  # into the dirty data, or into the memory that waits for the next write
                ends[current] = max(0, ends[current] + random.randrange(-2 * MIB, MIB))
            case 3:
                links[f"link-{step}"] = target = random.randbytes(1500).hex()
                (one / f"link-{step}").symlink_to(target)
            case 4:
                ends[current] = random.randrange(4) * 4 * MIB
        data, at = random.randbytes(random.choice(LENGTHS)), ends[current]
        assert os.pwrite(files[current].fileno(), data, at) == len(data)
        contents[current] += bytes(max(0, at - len(contents[current])))
        contents[current][at : at + len(data)] = data
        ends[current] += len(data)
    for file in files:
        file.close()
    assert [(two / name).read_bytes() == each for name, each in zip("ab", contents, strict=True)] == [
        True
    ] * 2
    assert {name: os.readlink(two / name) for name in links} == links


def test_a_thread_reads_long_writes_and_leaves_the_buffer_to_a_recall(cluster):
    made, random = cluster(nodes=1, disks=3), Random(0)
    one, two = made.mount("one"), made.mount("two")
    pid, content = mount_pid(one), b""
    with (one / "film").open("wb", 0) as file:
        for count in (9, 1, 2, 3, 4, 13):  # the thread waits with a target whenever the writer pauses
            for _ in range(count):
                content += (data := random.randbytes(MIB))
                assert file.write(data) == MIB
            assert (two / "film").read_bytes() == content
    read_bytes = {
        (task / "comm").read_text(): int((task / "io").read_text().split()[1])
        for task in Path(f"/proc/{pid}/task").iterdir()
    }
    if kernel_version() >= (6, 9):
        assert read_bytes["receiver\n"] >= len(content) // 3
    else:  # the kernel cannot send a request again, so the journal must get each one whole
        assert "receiver\n" not in read_bytes
