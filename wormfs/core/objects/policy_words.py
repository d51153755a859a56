"""The actions, condition keys and operators that policies have at AWS and at MinIO, offered here or not.

They tell a mistyped word from one that WormFS does not implement. The sources are AWS's Service Authorization
Reference for S3, and MinIO's list of policy actions. Actions and keys are in lowercase.
"""

import re


def _words(prefix: str, text: str) -> frozenset[str]:
    return frozenset(prefix + each for each in text.lower().split())


def _of_verbs(verbs: str, nouns: str) -> frozenset[str]:
    return frozenset(each for verb in _words("s3:", verbs) for each in _words(verb, nouns))


OBJECT_ACTIONS = (
    _of_verbs("Get Put", "Object ObjectAcl ObjectVersionAcl ObjectLegalHold ObjectRetention")
    | _of_verbs("Get Put Delete", "ObjectTagging ObjectVersionTagging")
    | _of_verbs("Get", "ObjectAttributes ObjectVersionAttributes ObjectTorrent ObjectVersionTorrent")
    | _of_verbs("Replicate", "Delete Object Tags")
    | _words(
        "s3:",
        """AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectVersion GetObjectVersion
        GetObjectVersionForReplication InitiateReplication ListMultipartUploadParts
        ObjectOwnerOverrideToBucketOwner PutObjectFanOut RestoreObject UpdateObjectEncryption""",
    )
)
LISTING_ACTIONS = _words(
    "s3:", "ListBucket ListBucketMultipartUploads ListBucketVersions ListenBucketNotification"
)
BUCKET_ACTIONS = (
    LISTING_ACTIONS
    | _of_verbs(
        "GetBucket PutBucket",
        """Abac Acl Cors Logging Notification ObjectLockConfiguration OwnershipControls Policy
        PublicAccessBlock Qos RequestPayment Tagging Versioning Website""",
    )
    | _of_verbs(
        "Get Put",
        """AccelerateConfiguration AnalyticsConfiguration EncryptionConfiguration
        IntelligentTieringConfiguration InventoryConfiguration LifecycleConfiguration MetricsConfiguration
        ReplicationConfiguration""",
    )
    | _of_verbs("Create Delete Get", "BucketMetadataTableConfiguration")
    | _of_verbs("UpdateBucketMetadata", "InventoryTableConfiguration JournalTableConfiguration")
    | _words(
        "s3:",
        """CreateBucket DeleteBucket DeleteBucketCors DeleteBucketPolicy DeleteBucketWebsite ForceDeleteBucket
        GetBucketLocation GetBucketPolicyStatus HeadBucket ListTagsForResource PauseReplication TagResource
        UntagResource""",
    )
)
LIST_ALL = "s3:listallmybuckets"
OTHER_ACTIONS = (
    _of_verbs(
        "Create Delete Get",
        """AccessGrant AccessGrantsInstance AccessGrantsLocation AccessPoint AccessPointForObjectLambda
        MultiRegionAccessPoint StorageLensGroup""",
    )
    | _of_verbs(
        "Delete Get Put",
        """AccessGrantsInstanceResourcePolicy AccessPointPolicy AccessPointPolicyForObjectLambda JobTagging
        StorageLensConfiguration StorageLensConfigurationTagging""",
    )
    | _of_verbs(
        "Get Put",
        "AccessPointConfigurationForObjectLambda AccountPublicAccessBlock MultiRegionAccessPointPolicy",
    )
    | _of_verbs(
        "Get",
        """AccessGrantsInstanceForPrefix AccessPointPolicyStatus AccessPointPolicyStatusForObjectLambda
        DataAccess MultiRegionAccessPointPolicyStatus MultiRegionAccessPointRoutes StorageLensDashboard""",
    )
    | _of_verbs(
        "List",
        """AccessGrants AccessGrantsInstances AccessGrantsLocations AccessPoints AccessPointsForObjectLambda
        CallerAccessGrants Jobs MultiRegionAccessPoints StorageLensConfigurations StorageLensGroups""",
    )
    | _of_verbs("Update", "AccessGrantsLocation JobPriority JobStatus StorageLensGroup")
    | _of_verbs("Associate Dissociate", "AccessGrantsIdentityCenter")
    | _words(
        "s3:",
        """CreateJob DescribeJob DescribeMultiRegionAccessPointOperation ListenNotification
        PutAccessPointPublicAccessBlock ResetBucketReplicationState SubmitMultiRegionAccessPointRoutes""",
    )
)
"""Of features that WormFS lacks altogether, so that any resource may go with them."""
ACTIONS = OBJECT_ACTIONS | BUCKET_ACTIONS | OTHER_ACTIONS | {LIST_ALL}
CALL_ACTIONS = _words(
    "s3:",
    "DeleteBucketCors GetObjectAttributes GetObjectVersionAttributes HeadBucket ListenBucketNotification",
)
"""These calls are allowed by other actions, but a Deny can name them."""

WRITE_HEADER_KEYS = _words(
    "s3:x-amz-",
    """acl grant-full-control grant-read grant-read-acp grant-write grant-write-acp
    metadata-directive storage-class""",
)
HEADER_KEYS = WRITE_HEADER_KEYS | _words(
    "s3:x-amz-",
    """bucket-namespace bucket-object-lock-enabled bypass-governance-retention content-sha256 copy-source date
    decoded-content-length expected-bucket-owner max-parts mfa mp-object-size object-attributes
    object-lock-legal-hold object-lock-mode object-lock-retain-until-date object-ownership part-number-marker
    request-payer sdk-checksum-algorithm security-token server-side-encryption source-expected-bucket-owner
    tagging tagging-directive trailer user-agent website-redirect-location write-offset-bytes""",
)
HEADER_KEY_PREFIXES = tuple(_words("s3:x-amz-", "checksum- copy-source- meta- server-side-encryption-"))
UNSUPPORTED_KEY = re.compile(
    r"""(jwt|ldap|sts|svc):.+
    | aws:( (principal|request|resource)tag/.+ | calledvia(first|last)? | (current|epoch|tokenissue)time
          | (principal|resource|source)(account|org(id|paths)) | (principal|source)arn | federatedprovider
          | principal(isawsservice|servicename(slist)?|type) | multifactorauth(age|present) | groups | userid
          | requestedregion | source(identity|owner|vpce?) | tagkeys | viaawsservice | vpcsourceip )
    | s3:( (accesspoint|bucket)tag/.+ | accessgrant\w+ | accesspointnetworkorigin | authtype | tlsversion
         | dataaccesspoint(account|arn) | locationconstraint | objectcreationoperation | resourceaccount
         | object-lock-(legal-hold|mode|remaining-retention-days|retain-until-date) | requestobjecttagkeys
         | inventoryaccessibleoptionalfields | signature(age|version) )""",
    re.VERBOSE,
)
OPERATOR = re.compile(
    r"""(ForAllValues:|ForAnyValue:)?
    ( String(Not)?(Equals(IgnoreCase)?|Like) | (Numeric|Date)((Not)?Equals|(Less|Greater)Than(Equals)?)
    | Arn(Not)?(Equals|Like) | (Not)?IpAddress | BinaryEquals | Bool | Null )(IfExists)?""",
    re.VERBOSE,
)
