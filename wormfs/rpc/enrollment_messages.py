"""Join tokens and certificates as messages, and back."""

from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import Certificate, Token
from wormfs.core.errors import InvalidError
from wormfs.rpc.v1 import enrollment_pb2 as pb

_NUMBERS = {
    Kind.NODE: pb.MACHINE_KIND_NODE,
    Kind.CLIENT: pb.MACHINE_KIND_CLIENT,
    Kind.HOST: pb.MACHINE_KIND_HOST,
}
_KINDS = {number: kind for kind, number in _NUMBERS.items()}


def kind_number(kind: Kind) -> pb.MachineKind:
    """The enum's value for a kind of machine."""
    return _NUMBERS[kind]


def kind_of(number: pb.MachineKind) -> Kind:
    """The kind of machine. Raises InvalidError."""
    try:
        return _KINDS[number]
    except KeyError:
        raise InvalidError(f"there is no kind of machine with number {number}") from None


def token_message(token: Token) -> pb.Token:
    """A token."""
    values = token._asdict()
    values["kind"] = kind_number(token.kind)
    return pb.Token(**values)


def token_record(message: pb.Token) -> Token:
    """A token from its message."""
    values = {name: getattr(message, name) for name in Token._fields}
    values["kind"] = kind_of(message.kind)
    return Token(**values)


def certificate_message(certificate: Certificate) -> pb.Certificate:
    """A certificate's record."""
    return pb.Certificate(**certificate._asdict())


def certificate_record(message: pb.Certificate) -> Certificate:
    """A certificate's record from its message."""
    return Certificate(*(getattr(message, name) for name in Certificate._fields))
