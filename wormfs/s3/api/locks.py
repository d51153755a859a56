"""Object lock: S3's form of the master's retention (core/retention)."""

from collections.abc import Mapping

from wormfs.core.errors import S3Error
from wormfs.core.model.retention import PERIOD_MAX_S, UNTIL_MAX_NS, Mode
from wormfs.core.objects.access import AccessReason
from wormfs.core.objects.changes import check_object_lock
from wormfs.core.objects.documents import date_ns, integer, malformed, required
from wormfs.core.values.amounts import DAY_S
from wormfs.rpc.v1.objects_pb2 import DefaultRetention, ObjectLock, UpdateObjectRequest
from wormfs.s3.call import Call
from wormfs.s3.permit import BYPASS, Permit, allow
from wormfs.s3.replies import document, element, iso_time

LOCK_HEADERS = _MODE, _UNTIL, _HOLD = tuple(
    f"x-amz-object-lock-{each}" for each in ("mode", "retain-until-date", "legal-hold")
)
_YEAR_S = 365 * DAY_S + DAY_S // 4  # with leap days; so 365 days are not reported as a year


def _mode(text: str | None, code: str = "MalformedXML") -> Mode:
    if text not in ("GOVERNANCE", "COMPLIANCE"):
        raise S3Error.of(code, "a retention needs the mode GOVERNANCE or COMPLIANCE")
    return Mode[text]


def _until_ns(text: str | None) -> int:
    until_ns = date_ns(text or "", "the retain-until date")
    if not 0 < until_ns <= UNTIL_MAX_NS:
        raise S3Error.of("InvalidArgument", "the retain-until date must be in the future, and before 2200")
    return until_ns


def _is_on(text: str, code: str = "MalformedXML") -> bool:
    if text not in ("ON", "OFF"):
        raise S3Error.of(code, "a legal hold is ON or OFF")
    return text == "ON"


def _date(lock: ObjectLock) -> str:
    return iso_time(*divmod(lock.until_ns // 1000, 10**6))


def requested_lock(headers: Mapping[str, str], permit: Permit) -> ObjectLock | None:
    """The lock that the headers of a write ask for. Raises S3Error."""
    if headers.keys().isdisjoint(LOCK_HEADERS):
        return None
    check_object_lock(permit.bucket.record)
    lock = ObjectLock(legal_hold=_is_on(headers.get(_HOLD, "OFF"), "InvalidArgument"))
    if lock.legal_hold:
        permit.require_member("PutObjectLegalHold")
    if _MODE in headers or _UNTIL in headers:
        permit.require_member("PutObjectRetention")
        lock.mode, lock.until_ns = (
            _mode(headers.get(_MODE), "InvalidArgument"),
            _until_ns(headers.get(_UNTIL)),
        )
    return lock


def lock_headers(lock: ObjectLock) -> dict[str, str]:
    """For the response to a read."""
    dated = {_MODE: Mode(lock.mode).name, _UNTIL: _date(lock)} if lock.mode else {}
    return dated | ({_HOLD: "ON"} if lock.legal_hold else {})


def bypasses_governance(call: Call, permit: Permit) -> bool:
    """Whether to ask the master for that. Others than admins may send the header, but retention holds."""
    return (
        call.headers.get(BYPASS, "").lower() == "true"
        and call.caller is not None
        and call.caller.is_admin
        and permit.decide("BypassGovernanceRetention", permit.key) is AccessReason.MEMBER
    )


async def get_configuration(call: Call) -> None:
    """GetObjectLockConfiguration."""
    bucket = (await allow(call, "GetBucketObjectLockConfiguration", fresh=True)).bucket
    if not bucket.record.has_object_lock:
        raise S3Error.of("ObjectLockConfigurationNotFoundError", "the bucket has no object lock")
    default, rule = bucket.details.default_retention, ""
    if default.mode:
        years, rest_s = divmod(default.period_s, _YEAR_S)
        period = {"Days": -(-default.period_s // DAY_S)} if rest_s else {"Years": years}
        rule = element("Rule", element("DefaultRetention", Mode=Mode(default.mode).name, **period))
    await call.respond(document("ObjectLockConfiguration", rule, ObjectLockEnabled="Enabled"))


async def put_configuration(call: Call) -> None:
    """PutObjectLockConfiguration. The default retention is the retention rule of the bucket's directory."""
    permit = await allow(call, "PutBucketObjectLockConfiguration")
    root, default = await call.configuration("ObjectLockConfiguration"), DefaultRetention()
    if root.findtext("ObjectLockEnabled") != "Enabled":
        raise malformed("ObjectLockEnabled must be Enabled")
    if (rule := root.find("Rule")) is not None:
        days, years = rule.findtext("DefaultRetention/Days"), rule.findtext("DefaultRetention/Years")
        default.mode = _mode(rule.findtext("DefaultRetention/Mode"))
        if (days is None) == (years is None):
            raise malformed("a default retention has either Days or Years")
        period_s = integer(days or years or "", "the period", 1, "InvalidRetentionPeriod") * (
            DAY_S if days else _YEAR_S
        )
        if period_s > PERIOD_MAX_S:
            raise S3Error.of("InvalidRetentionPeriod", "the period is at most 100 years")
        default.period_s = period_s
    await permit.configure(object_lock=default)
    await call.respond()


async def _lock(call: Call, action: str) -> ObjectLock:
    permit = await allow(call, action)
    reply = (await permit.find()).reply
    if not reply.HasField("lock"):
        check_object_lock(permit.bucket.record)
    return reply.lock


async def get_retention(call: Call) -> None:
    """GetObjectRetention."""
    lock = await _lock(call, "GetObjectRetention")
    if not lock.mode:
        raise S3Error.of("NoSuchObjectLockConfiguration", "the object has no retention")
    await call.respond(document("Retention", Mode=Mode(lock.mode).name, RetainUntilDate=_date(lock)))


async def put_retention(call: Call) -> None:
    """PutObjectRetention. An empty document lifts a governance lock."""
    permit, lock = await allow(call, "PutObjectRetention"), ObjectLock()
    if len(root := await call.configuration("Retention", "ObjectLockRetention")):
        lock.mode, lock.until_ns = _mode(root.findtext("Mode")), _until_ns(root.findtext("RetainUntilDate"))
    await permit.update(
        UpdateObjectRequest(retention=lock, bypass_governance=bypasses_governance(call, permit))
    )
    await call.respond()


async def get_legal_hold(call: Call) -> None:
    """GetObjectLegalHold."""
    lock = await _lock(call, "GetObjectLegalHold")
    await call.respond(document("LegalHold", Status="ON" if lock.legal_hold else "OFF"))


async def put_legal_hold(call: Call) -> None:
    """PutObjectLegalHold."""
    permit = await allow(call, "PutObjectLegalHold")
    root = await call.configuration("LegalHold", "ObjectLockLegalHold")
    await permit.update(UpdateObjectRequest(legal_hold=_is_on(required(root, "Status"))))
    await call.respond()
