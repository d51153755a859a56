"""The words of a message about alerts: for people, and as JSON for programs. Pure."""

import json
from datetime import UTC, datetime

from wormfs.rpc.v1.monitoring_pb2 import Alert, DeliverRequest


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%dT%H:%M:%SZ}"


def status_of(alert: Alert) -> str:
    """`firing` or `resolved`."""
    return "resolved" if alert.ended_ns else "firing"


def _headline(alert: Alert) -> str:
    return f"{'RESOLVED' if alert.ended_ns else alert.severity.upper()} {alert.name} {alert.subject}".strip()


def title_of(message: DeliverRequest) -> str:
    """One line, about the most urgent alert."""
    more = f", and {len(message.alerts) - 1} more" if len(message.alerts) > 1 else ""
    return " ".join(f"[WormFS {message.cluster_name}] {_headline(message.alerts[0])}{more}".split())


def text_of(message: DeliverRequest) -> str:
    """A paragraph for each alert."""
    paragraphs = [f"WormFS cluster {message.cluster_name}"]
    for alert in message.alerts:
        if alert.ended_ns:
            lines = [
                f"The problem was: {alert.text}",
                f"From {_time(alert.since_ns)} to {_time(alert.ended_ns)}",
            ]
        else:
            lines = [
                alert.text,
                alert.remedy and f"What to do: {alert.remedy}",
                f"Since {_time(alert.since_ns)}",
            ]
        paragraphs.append("\n".join(filter(None, [_headline(alert), *lines])))
    return "\n\n".join(paragraphs) + "\n"


def json_of(message: DeliverRequest) -> bytes:
    """For webhooks and commands. docs/monitoring/README.md has an example."""
    alerts = [
        {
            "status": status_of(alert),
            "name": alert.name,
            "subject": alert.subject,
            "severity": alert.severity,
            "text": alert.text,
            "remedy": alert.remedy,
            "since": _time(alert.since_ns),
            "ended": _time(alert.ended_ns) if alert.ended_ns else None,
        }
        for alert in message.alerts
    ]
    whole = {
        "cluster": message.cluster_name,
        "status": status_of(message.alerts[0]),
        "title": title_of(message),
        "text": text_of(message),
        "alerts": alerts,
    }
    return json.dumps(whole).encode() + b"\n"
