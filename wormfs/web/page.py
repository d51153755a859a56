"""What lies outside /api/v1: the web page, metrics, probes, and the certificate of the CA."""

import hashlib
from functools import cache
from pathlib import Path

from fastapi import APIRouter, Request, Response
from fastapi.responses import PlainTextResponse

from wormfs.core.errors import NotFoundError
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2, monitoring_pb2
from wormfs.web.api.callers import Parts, visitor_of

router = APIRouter(include_in_schema=False)
_FOLDER = Path(__file__).parent / "static"
_TYPES = {".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
_READY_S = 2.0


@cache
def _files() -> dict[str, bytes]:
    """All files of the page, by path. The index names all modules, so a browser loads them side by side."""
    paths = sorted(path for path in _FOLDER.rglob("*") if path.is_file())
    files = {str(path.relative_to(_FOLDER)): path.read_bytes() for path in paths}
    links = "".join(
        f'<link rel="modulepreload" href="/web/{name}">\n' for name in files if name.endswith(".js")
    )
    files["index.html"] = files["index.html"].replace(b"</head>", f"{links}</head>".encode())
    return files


@router.get("/oidc/callback")
@router.api_route("/", methods=["GET", "HEAD"])
async def index(request: Request) -> Response:
    """The page."""
    return await page_file("index.html", request)


@router.get("/web/{name:path}")
async def page_file(name: str, request: Request) -> Response:
    """A file of the page. Browsers ask each time whether it has changed: an upgrade shows at once."""
    content = _files().get(name)
    if content is None:
        raise NotFoundError("the page has no such file")
    headers = {"ETag": f'"{hashlib.sha256(content).hexdigest()[:16]}"', "Cache-Control": "no-cache"}
    if request.headers.get("if-none-match") == headers["ETag"]:
        return Response(status_code=304, headers=headers)
    return Response(content, headers=headers, media_type=_TYPES.get(Path(name).suffix, "text/plain"))


@router.get("/metrics")
async def metrics(request: Request, services: Parts) -> Response:
    """The metrics of the node beside this process."""
    caller = services.node if services.config.admin.public_metrics else await visitor_of(request, services)
    reply = await caller.call(m.MONITORING_GET_METRICS, monitoring_pb2.GetMetricsRequest())
    return Response(reply.text, media_type=reply.content_type)


@router.get("/healthz")
async def is_alive() -> Response:
    """200 while this process runs."""
    return PlainTextResponse("ok\n")


@router.get("/readyz")
async def is_ready(services: Parts) -> Response:
    """200 when the node answers and knows its cluster. No master is needed: the page explains outages."""
    await services.node.call(m.CLUSTER_GET_CLUSTER_MAP, cluster_pb2.GetClusterMapRequest(), _READY_S)
    return PlainTextResponse("ok\n")


@router.get("/authority.pem")
async def authority(services: Parts) -> Response:
    """The certificate that browsers and curl need to trust this server."""
    return Response(services.certificate.ca.certificate_pem, media_type="application/x-pem-file")
