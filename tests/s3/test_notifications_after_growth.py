"""Servers that `wormfs join` brings begin from a checkpoint, and must fetch what a webhook still needs."""

import json
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from tests.cluster.joined_servers import LIMIT_S, Server
from tests.s3.clusters import Key
from tests.s3.model import wait_served
from tests.s3.receivers import Receiver, rule, subscribe
from tests.s3.sdk import connect
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.unsampled, pytest.mark.timeout(600)]
BUCKET = "events"


def test_waiting_events_outlive_the_first_server(tmp_path):
    with ExitStack() as stack:
        hook = stack.enter_context(Receiver())
        # test_membership.py has the lower addresses, and may run at the same time.
        one, *others = servers = [Server(tmp_path, number) for number in (21, 22, 23)]
        for server in servers:
            stack.callback(server.end)
            stack.callback(lambda server=server: print(server.text()[-3000:]))
        one.set_up("init")
        with one.config.open("a") as config:
            config.write(f"s3: {{listen: '{one.host}:7480', processes: 1}}\n")
        one.start()
        token = one.finish("init")["token"]
        one.run("config set", f"s3.webhooks={{hook: '{hook.url}'}}")
        one.run("user add", "anna", "--no-password", "--role", "admin", "--user", "0:0")
        key = json.loads(one.run("s3-key create", "--json", "anna/first"))
        s3 = SimpleNamespace(
            endpoint=f"http://{one.host}:7480", ca_file=one.folder / "home/security/trusted.pem"
        )
        with closing(connect(s3, key=Key(key["access_key"], key["secret_key"]))) as boto:
            wait_served([boto])
            boto.create_bucket(Bucket=BUCKET)
            subscribe(boto, BUCKET, rule("hook"))
            hook.status = 503
            boto.put_object(Bucket=BUCKET, Key="early")
        for server in others:
            server.begin("join", token)
        wait_until(lambda: one.status().get("health") == "healthy", "all replicas follow", LIMIT_S)
        wait_until(
            lambda: all(any(each.folder.glob("home/audit-*/changes/*.past")) for each in others),
            "the new replicas have the older history",
            30,
        )
        one.kill()
        hook.status = 200
        hook.until(BUCKET, "early")
        assert [int(each["losses"]) for each in others[0].status()["webhooks"]] == [0]
