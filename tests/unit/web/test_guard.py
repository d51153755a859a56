"""The middleware between anycorn and the routes."""

import trio

from wormfs.web.http.guard import _Exchange


async def test_no_body_follows_a_start_that_was_cut_short(autojump_clock):
    sent = []

    async def send(message):
        sent.append(message["type"])
        await trio.sleep_forever()

    exchange = _Exchange(trio.sleep_forever, send)
    await exchange.send({"type": "http.response.start", "status": 404, "headers": []})
    await exchange.send({"type": "http.response.body", "body": b"gone"})
    assert sent == ["http.response.start"]
