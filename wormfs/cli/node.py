"""The options of `wormfs-node`. node_process.py runs the node; importing it takes most of a second."""

import sys

try:  # Ctrl-C may come before main() is there to answer it
    import argparse
    from collections.abc import Sequence
    from pathlib import Path

    from wormfs.cli.parsing import Parser, VersionAction
    from wormfs.system.importing import importing
except KeyboardInterrupt:
    sys.exit(130)

_EPILOG = """\
examples:
  wormfs-node --config /etc/wormfs/node.yaml
  wormfs-node --disk /srv/a --disk /srv/b --listen 10.0.0.1:7400         a cluster of one server, on folders
  wormfs-node --disk /srv/a --listen 10.0.0.2:7400 --join 10.0.0.1:7400  one more node of it
  wormfs-node --config /etc/wormfs/node.yaml --join TOKEN                with a token of `wormfs token create`
  WORMFS_NODE_LOG_LEVEL=debug wormfs-node --config node.yaml --set policy.k=2 --set policy.m=1
config/node.yaml of the distribution explains every setting. A setting `policy: {k: 4}` is also
the variable WORMFS_NODE_POLICY_K and the flag `--set policy.k=4`; flags win over variables,
variables over the file.
exit codes: 0 stopped by SIGTERM or SIGINT, 1 failed, 2 wrong configuration, 3 cluster not reachable;
after 1 and 3 another start may work"""

FLAGS = (
    ("--name", "name", "the node's name in the cluster"),
    ("--listen", "listen", "host:port of the stream server"),
    ("--unix-socket", "unix_socket", "path of the stream server's unix socket"),
    ("--grpc-listen", "grpc_listen", "host:port of the gRPC server"),
    (
        "--join",
        "join",
        "host:port[,host:port] of nodes of the cluster to join, and a join token (`-`: type it)",
    ),
    ("--log-level", "log.level", "debug, info, warning or error"),
)


def build_parser() -> argparse.ArgumentParser:
    """The command line."""
    parser = Parser(
        prog="wormfs-node",
        description="Run one WormFS node: it serves disks, and the first node of a cluster its metadata.",
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    parser.add_argument("--config", type=Path, metavar="FILE", help="the configuration, YAML")
    for flag, path, text in FLAGS:
        parser.add_argument(flag, dest=path, metavar="VALUE", help=text)
    parser.add_argument(
        "--disk",
        action="append",
        default=[],
        metavar="DIR",
        help="a disk, or a plain folder (as with mounted_disks: false); may be repeated",
    )
    parser.add_argument("--log-json", action="store_true", help="logs as JSON lines")
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE", help="any setting, as policy.k=4"
    )
    parser.add_argument("--check", action="store_true", help="only check the configuration")
    parser.add_argument(
        "--forget-missing-disks",
        action="store_true",
        help="do not wait for disks that are lost for good, or were emptied on purpose; then start the node",
    )
    parser.add_argument(
        "--new-ca",
        "--new-authority",
        dest="new_ca",
        action="store_true",
        help="make a new CA for a closed cluster that lost the key of the old one, and end",
    )
    parser.add_argument("--version", action=VersionAction, nargs=0, help="show the version")
    return parser


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a node until SIGTERM or SIGINT; its exit code. Failures are lines on standard error."""
    parsed = build_parser().parse_args(arguments)
    try:
        with importing():
            from wormfs.cli.node_process import run  # noqa: PLC0415 - a slow import
    except KeyboardInterrupt:
        return 130
    return run(parsed, {flag: path for flag, path, _ in FLAGS})


if __name__ == "__main__":
    sys.exit(main())
