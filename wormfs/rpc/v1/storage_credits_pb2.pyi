from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Standing(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STANDING_UNSPECIFIED: _ClassVar[Standing]
    STANDING_GOOD: _ClassVar[Standing]
    STANDING_WARNED: _ClassVar[Standing]
    STANDING_READ_ONLY: _ClassVar[Standing]
    STANDING_DELETABLE: _ClassVar[Standing]

class BookingKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BOOKING_KIND_UNSPECIFIED: _ClassVar[BookingKind]
    BOOKING_KIND_STORING: _ClassVar[BookingKind]
    BOOKING_KIND_KEEPING: _ClassVar[BookingKind]
    BOOKING_KIND_TRANSFER: _ClassVar[BookingKind]
    BOOKING_KIND_PURCHASE: _ClassVar[BookingKind]
    BOOKING_KIND_GIFT: _ClassVar[BookingKind]
    BOOKING_KIND_CLOSING: _ClassVar[BookingKind]
STANDING_UNSPECIFIED: Standing
STANDING_GOOD: Standing
STANDING_WARNED: Standing
STANDING_READ_ONLY: Standing
STANDING_DELETABLE: Standing
BOOKING_KIND_UNSPECIFIED: BookingKind
BOOKING_KIND_STORING: BookingKind
BOOKING_KIND_KEEPING: BookingKind
BOOKING_KIND_TRANSFER: BookingKind
BOOKING_KIND_PURCHASE: BookingKind
BOOKING_KIND_GIFT: BookingKind
BOOKING_KIND_CLOSING: BookingKind

class Balance(_message.Message):
    __slots__ = ("account", "units", "credit_units", "hourly_units", "standing", "warning", "read_only_ns", "kept_until_ns", "shares", "disks", "provider")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    CREDIT_UNITS_FIELD_NUMBER: _ClassVar[int]
    HOURLY_UNITS_FIELD_NUMBER: _ClassVar[int]
    STANDING_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_NS_FIELD_NUMBER: _ClassVar[int]
    KEPT_UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    PROVIDER_FIELD_NUMBER: _ClassVar[int]
    account: str
    units: int
    credit_units: int
    hourly_units: int
    standing: Standing
    warning: str
    read_only_ns: int
    kept_until_ns: int
    shares: _containers.RepeatedCompositeFieldContainer[ShareCost]
    disks: _containers.RepeatedCompositeFieldContainer[DiskEarning]
    provider: str
    def __init__(self, account: _Optional[str] = ..., units: _Optional[int] = ..., credit_units: _Optional[int] = ..., hourly_units: _Optional[int] = ..., standing: _Optional[_Union[Standing, str]] = ..., warning: _Optional[str] = ..., read_only_ns: _Optional[int] = ..., kept_until_ns: _Optional[int] = ..., shares: _Optional[_Iterable[_Union[ShareCost, _Mapping]]] = ..., disks: _Optional[_Iterable[_Union[DiskEarning, _Mapping]]] = ..., provider: _Optional[str] = ...) -> None: ...

class ShareCost(_message.Message):
    __slots__ = ("share", "chunk_bytes", "hourly_units")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    CHUNK_BYTES_FIELD_NUMBER: _ClassVar[int]
    HOURLY_UNITS_FIELD_NUMBER: _ClassVar[int]
    share: str
    chunk_bytes: int
    hourly_units: int
    def __init__(self, share: _Optional[str] = ..., chunk_bytes: _Optional[int] = ..., hourly_units: _Optional[int] = ...) -> None: ...

class DiskEarning(_message.Message):
    __slots__ = ("disk", "node", "chunk_bytes", "reputation", "uptime", "hourly_units")
    DISK_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    CHUNK_BYTES_FIELD_NUMBER: _ClassVar[int]
    REPUTATION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_FIELD_NUMBER: _ClassVar[int]
    HOURLY_UNITS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    node: str
    chunk_bytes: int
    reputation: int
    uptime: int
    hourly_units: int
    def __init__(self, disk: _Optional[int] = ..., node: _Optional[str] = ..., chunk_bytes: _Optional[int] = ..., reputation: _Optional[int] = ..., uptime: _Optional[int] = ..., hourly_units: _Optional[int] = ...) -> None: ...

class GetBalanceRequest(_message.Message):
    __slots__ = ("account",)
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    account: str
    def __init__(self, account: _Optional[str] = ...) -> None: ...

class ListBalancesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListBalancesReply(_message.Message):
    __slots__ = ("balances", "settled_hours")
    BALANCES_FIELD_NUMBER: _ClassVar[int]
    SETTLED_HOURS_FIELD_NUMBER: _ClassVar[int]
    balances: _containers.RepeatedCompositeFieldContainer[Balance]
    settled_hours: int
    def __init__(self, balances: _Optional[_Iterable[_Union[Balance, _Mapping]]] = ..., settled_hours: _Optional[int] = ...) -> None: ...

class ListStatementsRequest(_message.Message):
    __slots__ = ("account", "days")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    DAYS_FIELD_NUMBER: _ClassVar[int]
    account: str
    days: int
    def __init__(self, account: _Optional[str] = ..., days: _Optional[int] = ...) -> None: ...

class ListStatementsReply(_message.Message):
    __slots__ = ("account", "credit_units", "statements")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    CREDIT_UNITS_FIELD_NUMBER: _ClassVar[int]
    STATEMENTS_FIELD_NUMBER: _ClassVar[int]
    account: str
    credit_units: int
    statements: _containers.RepeatedCompositeFieldContainer[Statement]
    def __init__(self, account: _Optional[str] = ..., credit_units: _Optional[int] = ..., statements: _Optional[_Iterable[_Union[Statement, _Mapping]]] = ...) -> None: ...

class Statement(_message.Message):
    __slots__ = ("day", "began_ns", "opening_units", "closing_units", "lines")
    DAY_FIELD_NUMBER: _ClassVar[int]
    BEGAN_NS_FIELD_NUMBER: _ClassVar[int]
    OPENING_UNITS_FIELD_NUMBER: _ClassVar[int]
    CLOSING_UNITS_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    day: int
    began_ns: int
    opening_units: int
    closing_units: int
    lines: _containers.RepeatedCompositeFieldContainer[StatementLine]
    def __init__(self, day: _Optional[int] = ..., began_ns: _Optional[int] = ..., opening_units: _Optional[int] = ..., closing_units: _Optional[int] = ..., lines: _Optional[_Iterable[_Union[StatementLine, _Mapping]]] = ...) -> None: ...

class StatementLine(_message.Message):
    __slots__ = ("kind", "subject", "units")
    KIND_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    kind: BookingKind
    subject: str
    units: int
    def __init__(self, kind: _Optional[_Union[BookingKind, str]] = ..., subject: _Optional[str] = ..., units: _Optional[int] = ...) -> None: ...

class ListPaymentsRequest(_message.Message):
    __slots__ = ("account", "limit", "before")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    account: str
    limit: int
    before: int
    def __init__(self, account: _Optional[str] = ..., limit: _Optional[int] = ..., before: _Optional[int] = ...) -> None: ...

class ListPaymentsReply(_message.Message):
    __slots__ = ("account", "credit_units", "payments")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    CREDIT_UNITS_FIELD_NUMBER: _ClassVar[int]
    PAYMENTS_FIELD_NUMBER: _ClassVar[int]
    account: str
    credit_units: int
    payments: _containers.RepeatedCompositeFieldContainer[Payment]
    def __init__(self, account: _Optional[str] = ..., credit_units: _Optional[int] = ..., payments: _Optional[_Iterable[_Union[Payment, _Mapping]]] = ...) -> None: ...

class Payment(_message.Message):
    __slots__ = ("number", "kind", "giver", "taker", "units", "booked_ns", "note")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    GIVER_FIELD_NUMBER: _ClassVar[int]
    TAKER_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    BOOKED_NS_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    number: int
    kind: BookingKind
    giver: str
    taker: str
    units: int
    booked_ns: int
    note: str
    def __init__(self, number: _Optional[int] = ..., kind: _Optional[_Union[BookingKind, str]] = ..., giver: _Optional[str] = ..., taker: _Optional[str] = ..., units: _Optional[int] = ..., booked_ns: _Optional[int] = ..., note: _Optional[str] = ...) -> None: ...

class TransferRequest(_message.Message):
    __slots__ = ("account", "to", "units", "request_id", "note")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    account: str
    to: str
    units: int
    request_id: str
    note: str
    def __init__(self, account: _Optional[str] = ..., to: _Optional[str] = ..., units: _Optional[int] = ..., request_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class PurchaseRequest(_message.Message):
    __slots__ = ("account", "units", "request_id", "card_token")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    CARD_TOKEN_FIELD_NUMBER: _ClassVar[int]
    account: str
    units: int
    request_id: str
    card_token: str
    def __init__(self, account: _Optional[str] = ..., units: _Optional[int] = ..., request_id: _Optional[str] = ..., card_token: _Optional[str] = ...) -> None: ...

class GiveRequest(_message.Message):
    __slots__ = ("to", "units", "request_id", "note")
    TO_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    to: str
    units: int
    request_id: str
    note: str
    def __init__(self, to: _Optional[str] = ..., units: _Optional[int] = ..., request_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class SetPayerRequest(_message.Message):
    __slots__ = ("share", "payer")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    PAYER_FIELD_NUMBER: _ClassVar[int]
    share: str
    payer: str
    def __init__(self, share: _Optional[str] = ..., payer: _Optional[str] = ...) -> None: ...

class SetPayerReply(_message.Message):
    __slots__ = ("share", "payer")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    PAYER_FIELD_NUMBER: _ClassVar[int]
    share: str
    payer: str
    def __init__(self, share: _Optional[str] = ..., payer: _Optional[str] = ...) -> None: ...
