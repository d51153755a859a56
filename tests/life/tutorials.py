"""The commands of one-server.md and first-hour.md, on machines with systemd. See `make test-life`.

Where the tutorial clicks on the page, this uses the command that does the same; tests/web has the page.
"""

import re

from tests.life.__main__ import LIMIT_S, Life, manual, new_life
from tests.support.clusters.harness import wait_until
from tests.support.manual import blocks

LICENSES = "/usr/share/common-licenses"


def one_server(life: Life) -> None:
    [script] = blocks("docs/deploy/one-server.md")
    install, *lines = filter(None, script.splitlines())
    assert install.startswith("make deb")  # the image has the package
    server = life.boot(life.server[8])
    for number in range(1, 7):
        server.plug(f"alone-{number}", f"/srv/wormfs/disk-{number}")
    for line in lines:
        life.type(server, line)
    server.run(f"cp -a {LICENSES} /mnt/wormfs/ && sync /mnt/wormfs")
    server.cut_power()
    server.boot()
    same = f"diff -r {LICENSES} /mnt/wormfs/common-licenses"
    wait_until(lambda: server.call(same).returncode == 0, "the mount is back after a power cut", LIMIT_S)
    server.cut_power()


def your_first_hour(life: Life) -> None:
    init, join, add_user, fingerprint, alerts = (each.strip() for each in blocks("docs/deploy/first-hour.md"))
    first, *others = servers = [life.buy(number) for number in (1, 2, 3)]
    token = re.search(r"wormfs join (\S+)", life.type(first, init))[1]
    for server in others:
        life.type(server, join.replace("TOKEN", token))
    command, *_, printed = add_user.removeprefix("$ ").splitlines()
    assert life.type(first, f"echo a-long-password | {command} --password-file -").strip() == printed
    served = "openssl s_client -connect 10.44.0.1:7443 </dev/null | openssl x509 -noout -fingerprint -sha256"
    wait_until(lambda: first.call(served).returncode == 0, "the page is served", LIMIT_S)
    assert life.type(first, fingerprint) == first.run(served)

    first.run("wormfs mkdir /projects")
    laptop, token = life.boot(life.laptop), first.run("wormfs token create").strip()
    life.type(laptop, f"wormfs mount /mnt/wormfs --cluster 10.44.0.1:7400 --join {token} --hard")
    life.type(laptop, manual(f"cp -a {LICENSES} /mnt/wormfs/projects/"))

    for server in servers:
        for line in alerts.splitlines():
            life.type(server, line)
    life.settle(1, 2, 3)
    servers[2].cut_power()
    laptop.run(f"cp -a {LICENSES} /mnt/wormfs/later && sync /mnt/wormfs")
    laptop.run(f"diff -r {LICENSES} /mnt/wormfs/projects/common-licenses")
    journal = manual("journalctl -t wormfs-alert")
    wait_until(lambda: any("server-3" in each.run(journal) for each in servers[:2]), "an alert", LIMIT_S)
    servers[2].boot()
    life.settle(1, 2, 3)


def main() -> None:
    with new_life() as life:
        for tutorial in (one_server, your_first_hour):
            print(tutorial.__name__.replace("_", " "), flush=True)
            tutorial(life)


if __name__ == "__main__":
    main()
