"""Prints the OpenAPI document of the REST API."""

import json
from importlib.metadata import version

from fastapi.openapi.utils import get_openapi

from wormfs.web.api import operations
from wormfs.web.api.callers import COOKIE
from wormfs.web.app import app_with_routes
from wormfs.web.http.problems import ProblemDetails

_DESCRIPTION = """Manage a WormFS cluster, and use its files.

Programs send an API key (`wormfs api-key create`) as `Authorization: Bearer KEY`. 64-bit numbers are decimal
strings. In names of files, a byte that is no UTF-8 is U+FFFD and two hexadecimal digits. The WebSocket
`/api/v1/events` sends the state once, and then its changes: docs/reference/rest.md describes the messages."""


def document() -> str:
    """The document, as JSON."""
    app = app_with_routes(operations.make_router(with_reply_models=True))
    found = get_openapi(
        title="WormFS", version=version("wormfs"), description=_DESCRIPTION, routes=app.routes
    )
    found["components"]["schemas"]["ProblemDetails"] = ProblemDetails.model_json_schema()
    found["components"]["securitySchemes"] = {
        "apiKey": {"type": "http", "scheme": "bearer"},
        "login": {"type": "apiKey", "in": "cookie", "name": COOKIE},
    }
    found["security"] = [{"apiKey": []}, {"login": []}]
    return json.dumps(found)


if __name__ == "__main__":
    print(document(), end="")
