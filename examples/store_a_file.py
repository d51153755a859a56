#!/usr/bin/env python3
"""A program that uses the REST API: register, log in, upload in parts, download, see the balance.

It needs Python alone, and a cluster that allows registration (docs/reference/rest.md):

    export PASSWORD='correct horse battery' INVITATION=...
    python3 examples/store_a_file.py https://10.0.0.1:7443 anna film.mp4 --ca trusted.pem
"""

import argparse
import hashlib
import json
import os
import ssl
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

TRIES = 5
TIMEOUT_S = 60
PARTS_AT_ONCE = 3


class ApiError(Exception):
    """A request failed. `status` is that of HTTP; 0: no answer came."""

    def __init__(self, status: int, detail: str) -> None:
        super().__init__(detail)
        self.status = status


class Api:
    """One server. It keeps the cookie of the login."""

    def __init__(self, url: str, ca_file: str | None) -> None:
        self._url = f"{url.rstrip('/')}/api/v1"
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca_file))
        self._opener = urllib.request.build_opener(tls, urllib.request.HTTPCookieProcessor())

    def open(self, verb: str, route: str, body: Any = None, **query: str) -> HTTPResponse:
        """Send a request; `body` is bytes, or becomes JSON. Tries again if the cluster does not answer."""
        request = urllib.request.Request(f"{self._url}{route}?{urlencode(query)}", method=verb)
        if body is not None:
            is_raw = isinstance(body, bytes)
            request.data = body if is_raw else json.dumps(body).encode()
            request.add_header("Content-Type", "application/octet-stream" if is_raw else "application/json")
        for pause_s in range(TRIES):
            time.sleep(pause_s)
            try:
                response: HTTPResponse = self._opener.open(request, timeout=TIMEOUT_S)
            except urllib.error.HTTPError as error:  # its body is application/problem+json
                is_problem = error.headers.get_content_type() == "application/problem+json"
                failure = ApiError(error.code, json.load(error)["detail"] if is_problem else error.reason)
                error.close()
                if error.code not in (503, 504):
                    break
            except (OSError, HTTPException) as error:
                failure = ApiError(0, f"{self._url} does not answer: {error}")
            else:
                return response
        raise failure

    def call(self, verb: str, route: str, body: Any = None, **query: str) -> Any:
        """As `open`; returns the JSON of the answer."""
        with self.open(verb, route, body, **query) as response:
            return json.loads(response.read() or "null")


def register(api: Api, name: str, password: str, invitation: str) -> None:
    """Make the account and its share, unless the name exists."""
    try:
        made = api.call("POST", "/register", {"name": name, "password": password, "invitation": invitation})
    except ApiError as error:
        if error.status != 409:
            raise
        print(f"the name {name} exists already")  # perhaps from an earlier run: the login shows it
    else:
        print(f"registered {made['name']}, with the encrypted share {made['share']}")


def upload(api: Api, file: Path, path: str, part_size_bytes: int | None) -> None:
    """Send the parts side by side. The file appears at `path` whole, or not at all."""
    wanted = {"path": path, "size_bytes": file.stat().st_size, "part_size_bytes": part_size_bytes}
    begun = api.call("POST", "/uploads", wanted | {"overwrite": True})

    def send(number: int) -> None:
        with file.open("rb") as source:
            source.seek(number * begun["part_size_bytes"])
            part = source.read(begun["part_size_bytes"])
        api.call(
            "PUT", f"/uploads/{begun['id']}/parts/{number}", part, sha256=hashlib.sha256(part).hexdigest()
        )

    with ThreadPoolExecutor(PARTS_AT_ONCE) as pool:
        list(pool.map(send, range(int(begun["part_count"]))))  # 64-bit numbers come as strings
    try:
        api.call("POST", f"/uploads/{begun['id']}/complete")
    except ApiError as error:
        if error.status != 404:  # 404: the answer to an earlier try was lost; the download checks the file
            raise
    print(f"uploaded {path}: {begun['size_bytes']} bytes, parts: {begun['part_count']}")


def download(api: Api, path: str, file: Path) -> None:
    """Read the file back, and compare it with the original."""
    with api.open("GET", "/files/content", path=path) as response, file.open("rb") as source:
        got, sent = hashlib.file_digest(response, "sha256"), hashlib.file_digest(source, "sha256")
    if got.digest() != sent.digest():
        raise ApiError(0, f"the download of {path} differs from {file}")
    print(f"downloaded {path}: SHA-256 {got.hexdigest()}")


def show_balance(api: Api) -> None:
    """The ledger books each hour, so a new file shows in it within an hour."""
    balance = api.call("GET", "/credits")
    credit_units = balance["credit_units"]
    print(f"balance of {balance['account']}: {int(balance['units']) / credit_units:.6f} credits")
    for share in balance["shares"]:
        cost = int(share["hourly_units"]) * 30 * 24 / credit_units
        print(f"share {share['share']}: {share['chunk_bytes']} bytes with parity, {cost:.6f} credits a month")
    if balance["warning"]:
        print(f"warning: {balance['warning']}")


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("url", help="https://HOST:PORT of a server with `admin.listen`")
    parser.add_argument("name", help="of the account")
    parser.add_argument("file", type=Path, help="what to upload")
    parser.add_argument("--ca", metavar="FILE", help="the certificate of the cluster's CA")
    parser.add_argument("--part-size", type=int, metavar="BYTES", help="else the server chooses")
    given = parser.parse_args()
    password = os.environ.get("PASSWORD") or parser.error("set the variable PASSWORD")
    path = f"/{given.name}/{given.file.name}"  # a registered user's share has the user's name
    try:
        api = Api(given.url, given.ca)
        register(api, given.name, password, os.environ.get("INVITATION", ""))
        api.call("POST", "/session", {"name": given.name, "password": password})
        upload(api, given.file, path, given.part_size)
        download(api, path, given.file)
        show_balance(api)
        api.call("DELETE", "/session")
    except (ApiError, OSError, HTTPException) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
