"""Says in plain words why TLS failed between two machines of a cluster."""

import errno
import ssl

_REASONS = {  # OpenSSL's reasons, and what they mean between machines of a cluster
    "CERTIFICATE_VERIFY_FAILED": "its certificate is not valid here",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it refuses this machine's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "this machine's certificate has expired, or a clock is wrong",
    "TLSV1_ALERT_UNKNOWN_CA": "this machine's identity is one of another cluster",
    "TLSV1_ALERT_PROTOCOL_VERSION": "it does not speak TLS 1.3",
    "UNSUPPORTED_PROTOCOL": "it does not speak TLS 1.3",
    "WRONG_VERSION_NUMBER": "it does not speak TLS",
}
_VERIFY_REASONS = {  # by OpenSSL's X509_V_ERR numbers
    9: "its certificate is not valid yet: compare the clocks of both machines",
    10: "its certificate has expired: compare the clocks of both machines",
    18: "it belongs to another cluster",
    19: "it belongs to another cluster",
    20: "it belongs to another cluster",
    26: "it is no node: its certificate is one of a client",
    62: "it is no node, or not the one that was dialed: its certificate is one of a client or of a host",
}


def plain_error(error: OSError) -> OSError:
    """The error with a reason that says what is wrong between the two machines: EPROTO if one refused."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return ConnectionResetError(errno.ECONNRESET, "the peer closed the connection")
    if not isinstance(error, ssl.SSLError):
        return error
    if isinstance(error, ssl.SSLCertVerificationError):
        reason = _VERIFY_REASONS.get(
            error.verify_code, f"its certificate is not valid: {error.verify_message}"
        )
        return OSError(errno.EPROTO, reason)
    return refusal(error.reason) if error.reason else OSError(errno.EPROTO, f"TLS failed: {error}")


def refusal(reason: str) -> OSError:
    """The error for a reason of OpenSSL, as Python names it or as OpenSSL words it."""
    name = reason.upper().replace("SSL/TLS ", "SSLV3 ").replace(" ", "_")
    return OSError(errno.EPROTO, _REASONS.get(name, f"TLS failed: {name}"))
