"""The ASGI application with all routes."""

from fastapi import APIRouter, FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp

from wormfs.core.errors import WormError
from wormfs.web import page
from wormfs.web.api import (
    account,
    archives,
    cluster,
    downloads,
    events,
    files,
    folders,
    links,
    oidc,
    operations,
    people,
    registration,
    trash,
    uploads,
)
from wormfs.web.http.guard import Guard
from wormfs.web.http.problems import MEDIA_TYPE, problem_response
from wormfs.web.services import WebServices

_MODULES = (
    events,
    people,
    oidc,
    account,
    registration,
    cluster,
    files,
    folders,
    trash,
    downloads,
    links,
    archives,
    uploads,
)
_PREFIX = "/api/v1"
_TOO_LONG = {"description": "URL and headers are too long. This answer has no body."}
_FAILURE = {
    "description": "What was wrong, and what to do",
    "content": {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/ProblemDetails"}}},
}


def make_app(services: WebServices) -> ASGIApp:
    """The application."""
    app = app_with_routes(operations.router)
    app.state.services = services
    app.add_route(f"{_PREFIX}/openapi.json", _openapi, include_in_schema=False)
    for kind in (WormError, RequestValidationError, HTTPException, ClientDisconnect, Exception):
        app.add_exception_handler(kind, problem_response)
    return Guard(app)


def app_with_routes(admin_operations: APIRouter) -> FastAPI:
    """An application with the page, the admin operations, and the other routes of the API."""
    app = FastAPI(
        openapi_url=None, redirect_slashes=False, generate_unique_id_function=lambda route: route.name
    )
    app.include_router(page.router)
    for router in (*(module.router for module in _MODULES), admin_operations):
        app.include_router(router, prefix=_PREFIX, responses={"default": _FAILURE, 431: _TOO_LONG})
    return app


async def _openapi(request: Request) -> Response:
    return Response(await request.app.state.services.openapi.text(), media_type="application/json")
