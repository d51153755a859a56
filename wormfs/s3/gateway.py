"""The path of a request: parse, check the signature, route, and report errors as S3 does."""

import logging
import random
import time
from contextlib import ExitStack
from functools import partial

import trio

from wormfs.core.errors import WormError
from wormfs.core.objects.keys import check_key
from wormfs.core.proxies import FORWARDED_FOR, FORWARDED_PROTO, sender_behind
from wormfs.core.repeats import RepeatFilter
from wormfs.daemon.visitors import OwnNode
from wormfs.rpc.sockets import Listener
from wormfs.s3.api import sts
from wormfs.s3.api.headers import check_headers
from wormfs.s3.api.routes import find_route
from wormfs.s3.call import Call
from wormfs.s3.cors import VARY, cors_headers
from wormfs.s3.health import find_probe
from wormfs.s3.http.connection import ClientGoneError
from wormfs.s3.http.exchange import Exchange
from wormfs.s3.http.server import TlsContext, serve_http
from wormfs.s3.meter import RequestMeter
from wormfs.s3.replies import DECLARATION, element, failure_of
from wormfs.s3.services import S3Services
from wormfs.s3.signatures import find_signature
from wormfs.s3.target import parse_target
from wormfs.settings.node import NodeConfig

log = logging.getLogger(__name__)
_CLIENT_LEFT = 499  # for the metrics, as nginx has it
_failures, _untrusted = RepeatFilter(), RepeatFilter()


async def serve(
    config: NodeConfig, node: OwnNode, listener: Listener, tls: TlsContext | None, meter: RequestMeter
) -> None:
    """Serve S3 until cancelled."""
    services = S3Services(config, node)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(services.sessions.run)
        await serve_http(listener, tls, partial(_serve_one, services, meter))


async def _serve_one(services: S3Services, meter: RequestMeter, exchange: Exchange) -> None:
    connection, began_s, status = exchange.connection, 0.0, 0
    connection.received_bytes = connection.sent_bytes = 0
    exchange.reply_headers["x-amz-request-id"] = f"{random.getrandbits(64):016X}"
    with ExitStack() as cleanup:
        call = Call(services, exchange, cleanup)
        try:
            await exchange.receive_head()
            began_s = time.perf_counter()
            await _handle(call)
        except ClientGoneError:
            status = _CLIENT_LEFT
            raise
        except WormError as error:
            status = await _report(call, error)
        except Exception:
            log.exception("S3 %s failed", call.operation)
            status = await _report(call, WormError("the server's log has the cause"))
        finally:
            if began_s:
                figures = time.perf_counter() - began_s, connection.received_bytes, connection.sent_bytes
                status = status or exchange.status or _CLIENT_LEFT
                meter.record(call.operation, status, *figures)
                if call.operation != "Health":
                    key = call.caller.person.name if call.caller else ""
                    meter.record_key(key, call.target.bucket, status, *figures, links=call.links)


async def _handle(call: Call) -> None:
    exchange, headers, services = call.exchange, call.headers, call.services
    if FORWARDED_FOR in headers or FORWARDED_PROTO in headers:
        _pass_proxies(exchange, services)
    target = call.target = parse_target(exchange.target, headers.get("host", ""), services.domains)
    if probe := find_probe(exchange.method, target, headers):
        call.operation, call.reply_headers["Cache-Control"] = "Health", "no-store"
        return await call.respond(status=await services.health.answer(probe))
    if "origin" in headers:
        call.reply_headers |= VARY | cors_headers(
            await services.cors_rules(target.bucket), exchange.method, headers
        )
    if sts.is_sts(exchange.method, target):
        call.operation = sts.OPERATION
        return await sts.assume_role(call)
    if exchange.method != "OPTIONS":  # a preflight has the signed URL of another method
        await call.authenticate(find_signature(exchange.method, target, headers, time.time()))
    call.operation, handler = find_route(exchange.method, target, headers)
    check_headers(exchange.method, headers)
    if target.key:
        check_key(target.key.encode())
    await handler(call)


def _pass_proxies(exchange: Exchange, services: S3Services) -> None:
    peer, forwarded = (
        exchange.sender,
        [exchange.headers.get(each, "") for each in (FORWARDED_FOR, FORWARDED_PROTO)],
    )
    exchange.sender = sender_behind(peer, services.proxies, *forwarded)
    if exchange.sender is peer and _untrusted.is_news("a proxy"):  # once: any client can send these headers
        log.warning(
            "%s forwards S3 requests, and policies see its address: add your proxies to trusted_proxies",
            peer.host,
        )


async def _report(call: Call, error: WormError) -> int:
    """Tell the client, and return the status."""
    exchange, (status, code, message) = call.exchange, failure_of(error)
    if status >= 500 and status != 501 and _failures.is_news(message):
        log.warning("S3 %s failed: %r", call.operation, message)
    if exchange.status and not call.is_kept_alive:
        exchange.keeps_alive = False  # a body that ends early is all that HTTP can say now
        return status
    if code in ("AccessDenied", "SignatureDoesNotMatch"):
        what = f"{call.operation} {call.target.bucket}/{call.target.key}"
        await call.services.callers.refused(call.caller, exchange.sender.address, what, message)
    request_id = call.reply_headers["x-amz-request-id"]
    if call.operation == sts.OPERATION:
        await call.respond(sts.error_document(code, message, request_id), status)
    else:
        body = element("Error", Code=code, Message=message, RequestId=request_id)
        await call.respond(DECLARATION + body.encode(errors="replace"), status)
    return status
