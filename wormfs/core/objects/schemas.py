"""The elements that the XML documents of configurations may have. Stored ones are read without this check.

A reader looks for the elements that it knows, so it would ignore one that is mistyped, misplaced or repeated.
"""

from collections import Counter
from xml.etree.ElementTree import Element

from wormfs.core.errors import S3Error
from wormfs.core.objects.documents import not_implemented, parse_xml

_TAG = {"Tag": "Key Value"}
_SIZES = "ObjectSizeGreaterThan ObjectSizeLessThan"
_LIFECYCLE = _TAG | {
    "": "Rule* ExpiryUpdatedAt!",
    "Rule": """ID Status Prefix Filter Expiration NoncurrentVersionExpiration AbortIncompleteMultipartUpload
        Transition* NoncurrentVersionTransition* DelMarkerExpiration! AllVersionsExpiration!""",
    "Filter": f"And Prefix Tag* {_SIZES}",
    "And": f"Prefix Tag* {_SIZES}",
    "Expiration": "Days Date ExpiredObjectDeleteMarker ExpiredObjectAllVersions!",
    "NoncurrentVersionExpiration": "NoncurrentDays NewerNoncurrentVersions",
    "AbortIncompleteMultipartUpload": "DaysAfterInitiation",
    "Transition": "Days Date StorageClass",
    "NoncurrentVersionTransition": "NoncurrentDays NewerNoncurrentVersions StorageClass",
}
_RETENTION, _LEGAL_HOLD = {"": "Mode RetainUntilDate"}, {"": "Status"}
_SCHEMAS = {
    "AccessControlPolicy": {
        "": "Owner AccessControlList",
        "Owner": "ID DisplayName",
        "AccessControlList": "Grant*",
        "Grant": "Grantee Permission",
        "Grantee": "ID URI EmailAddress DisplayName Type",
    },
    "BucketLifecycleConfiguration": _LIFECYCLE,
    "CORSConfiguration": {
        "": "CORSRule*",
        "CORSRule": "ID AllowedOrigin* AllowedMethod* AllowedHeader* ExposeHeader* MaxAgeSeconds",
    },
    "LegalHold": _LEGAL_HOLD,
    "LifecycleConfiguration": _LIFECYCLE,
    "NotificationConfiguration": {
        "": """QueueConfiguration* TopicConfiguration! CloudFunctionConfiguration! EventBridgeConfiguration!
            LambdaFunctionConfiguration!""",
        "QueueConfiguration": "Id Queue Event* Filter",
        "Filter": "S3Key",
        "S3Key": "FilterRule*",
        "FilterRule": "Name Value",
    },
    "ObjectLockConfiguration": {
        "": "ObjectLockEnabled Rule",
        "Rule": "DefaultRetention",
        "DefaultRetention": "Mode Days Years",
    },
    "ObjectLockLegalHold": _LEGAL_HOLD,
    "ObjectLockRetention": _RETENTION,
    "OwnershipControls": {"": "Rule", "Rule": "ObjectOwnership"},
    "PublicAccessBlockConfiguration": {
        "": "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets"
    },
    "Retention": _RETENTION,
    "ServerSideEncryptionConfiguration": {
        "": "Rule",
        "Rule": "ApplyServerSideEncryptionByDefault BucketKeyEnabled BlockedEncryptionTypes",
        "ApplyServerSideEncryptionByDefault": "SSEAlgorithm KMSMasterKeyID",
        "BlockedEncryptionTypes": "EncryptionType*",
    },
    "Tagging": _TAG | {"": "TagSet", "TagSet": "Tag*"},
    "VersioningConfiguration": {"": "Status MfaDelete ExcludedPrefixes! ExcludeFolders!"},
}
"""By root, the children of the root ("") and of each other element that has any.

`*` marks one that may be repeated, and `!` one of AWS or MinIO that WormFS does not implement.
"""


def checked_xml(document: bytes, *roots: str) -> Element:
    """As `parse_xml`, for a document that follows its schema. Raises S3Error."""
    root = parse_xml(document, *roots)
    schema = _SCHEMAS[root.tag]
    code = "MalformedACLError" if root.tag == "AccessControlPolicy" else "MalformedXML"
    for element in root.iter():
        known = schema.get("" if element is root else element.tag, "").split()
        for tag, count in Counter(each.tag for each in element).items():
            if f"{tag}!" in known:
                raise not_implemented(f"{tag} in {element.tag}")
            if f"{tag}*" not in known and (tag not in known or count > 1):
                amount = "only one" if tag in known else "no"
                raise S3Error.of(code, f"{element.tag} has {amount} {tag[:60]}")
        if known and any((text or "").strip() for text in (element.text, *(each.tail for each in element))):
            raise S3Error.of(code, f"{element.tag} has only elements, and no text")
    return root
