"""Accounts and logins as messages, and back."""

from wormfs.core.auth.accounts import Account, Login
from wormfs.rpc.v1 import accounts_pb2 as pb


def account_message(account: Account) -> pb.Account:
    """An account."""
    return pb.Account(**account._asdict())


def account_record(message: pb.Account) -> Account:
    """An account from its message."""
    return Account(*(getattr(message, name) for name in Account._fields))


def login_message(login: Login) -> pb.Login:
    """A login."""
    return pb.Login(**login._asdict())


def login_record(message: pb.Login) -> Login:
    """A login from its message."""
    return Login(*(getattr(message, name) for name in Login._fields))
