"""The library's files through pauses that outlast their session, in simulated time."""

import pytest
import trio

from tests.sim.test_hard_mounts import LONG_S, simulate, write
from wormfs.client.content.commits import Commits
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.namespace import Namespace

pytestmark = pytest.mark.timeout(400)


@pytest.mark.unsampled
def test_close_reports_no_loss_if_only_the_reply_of_a_commit_ended_with_the_session(monkeypatch):
    """To the master, a program that holds the GIL is a client that reads no reply and sends nothing."""

    async def story(site, fs):
        await write(fs, b"log", b"first ")
        client, send, sending = await site.mount(hard=False), Commits.send, trio.Event()
        links, session = [(node.name, "mount-1") for node in site.nodes], client.session.session_id

        async def send_unanswered(*arguments):
            monkeypatch.undo()
            for link in links:
                site.network.cut(*link)
            sending.set()
            await send(*arguments)

        with site.on(client):
            file = await AsyncFileSystem(Namespace(client), 0).open("log", "ab")
            monkeypatch.setattr(Commits, "send", send_unanswered)
            await file.write(b"last")
            await sending.wait()  # the write-back
            await trio.sleep(LONG_S)
            assert await site.contents(b"log") == [b"first last"]
            for link in links:
                site.network.mend(*link)
            await file.aclose()
        assert client.session.session_id != session
        assert await site.contents(b"log") == [b"first last"]

    simulate(story)
