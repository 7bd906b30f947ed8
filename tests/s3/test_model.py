"""Every operation and member of botocore's S3 model is implemented or refused.

A member that a later botocore adds fails here until it is classified. The gateway's own tables
are in gateways/s3/src/unsupported.rs.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from urllib.parse import quote

import botocore.session
import pytest
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from botocore.model import OperationModel, Shape
from harness import HTTP, KEY, keys, refused, send

MODEL = botocore.session.get_session().get_service_model("s3")
CREDENTIALS = Credentials(KEY["id"], KEY["secret"])


def words(text: str) -> set[str]:
    return set(text.split())


# The gateway must refuse all other operations.
OPERATIONS = words("""
    AbortMultipartUpload CompleteMultipartUpload CopyObject CreateBucket CreateMultipartUpload
    DeleteBucket DeleteBucketCors DeleteBucketEncryption DeleteBucketLifecycle
    DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketTagging DeleteObject
    DeleteObjectTagging DeleteObjects DeletePublicAccessBlock GetBucketAcl GetBucketCors
    GetBucketEncryption GetBucketLifecycle GetBucketLifecycleConfiguration GetBucketLocation
    GetBucketNotification GetBucketNotificationConfiguration GetBucketOwnershipControls
    GetBucketPolicy GetBucketPolicyStatus GetBucketTagging GetBucketVersioning GetObject
    GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectLockConfiguration
    GetObjectRetention GetObjectTagging GetPublicAccessBlock HeadBucket HeadObject ListBuckets
    ListMultipartUploads ListObjectVersions ListObjects ListObjectsV2 ListParts PutBucketAcl
    PutBucketCors PutBucketEncryption PutBucketLifecycle PutBucketLifecycleConfiguration
    PutBucketNotification PutBucketNotificationConfiguration PutBucketOwnershipControls
    PutBucketPolicy PutBucketTagging PutBucketVersioning PutObject PutObjectAcl PutObjectLegalHold
    PutObjectLockConfiguration PutObjectRetention PutObjectTagging PutPublicAccessBlock UploadPart
    UploadPartCopy
""")
# Members in headers and parameters, by their names in the model.
IMPLEMENTED = words("""
    ACL AnnotationDirective BucketKeyEnabled BucketNamespace BucketRegion BypassGovernanceRetention
    CacheControl ChecksumAlgorithm ChecksumCRC32 ChecksumCRC32C ChecksumCRC64NVME ChecksumMode
    ChecksumSHA1 ChecksumSHA256 ChecksumType ConfirmRemoveSelfBucketAccess ContentDisposition
    ContentEncoding ContentLanguage ContentLength ContentMD5 ContentType ContinuationToken
    CopySource CopySourceIfMatch CopySourceIfModifiedSince CopySourceIfNoneMatch
    CopySourceIfUnmodifiedSince CopySourceRange CopySourceSSECustomerAlgorithm
    CopySourceSSECustomerKey CopySourceSSECustomerKeyMD5 Delimiter EncodingType ExpectedBucketOwner
    ExpectedSourceBucketOwner Expires FetchOwner GrantFullControl GrantRead GrantReadACP GrantWrite
    GrantWriteACP IfMatch IfMatchLastModifiedTime IfMatchSize IfModifiedSince IfNoneMatch
    IfUnmodifiedSince KeyMarker Marker MaxBuckets MaxKeys MaxParts MaxUploads Metadata
    MetadataDirective MpuObjectSize ObjectAttributes ObjectLockEnabledForBucket
    ObjectLockLegalHoldStatus ObjectLockMode ObjectLockRetainUntilDate ObjectOwnership
    OptionalObjectAttributes PartNumber PartNumberMarker Prefix Range RequestPayer
    ResponseCacheControl ResponseContentDisposition ResponseContentEncoding ResponseContentLanguage
    ResponseContentType ResponseExpires SSECustomerAlgorithm SSECustomerKey SSECustomerKeyMD5
    SSEKMSKeyId ServerSideEncryption SkipDestinationValidation StartAfter StorageClass Tagging
    TaggingDirective Token TransitionDefaultMinimumObjectSize UploadId UploadIdMarker VersionId
    VersionIdMarker
""")
REFUSED = words("""
    ChecksumMD5 ChecksumSHA512 ChecksumXXHASH128 ChecksumXXHASH3 ChecksumXXHASH64
    IfMatchInitiatedTime MFA ObjectLockEventHold ObjectLockEventHoldDurationDays
    ObjectLockEventHoldDurationYears SSEKMSEncryptionContext WebsiteRedirectLocation
    WriteOffsetBytes
""")
# Members of bodies.
ELEMENTS = words("""
    AbortIncompleteMultipartUpload AccessControlPolicy AllowedHeaders AllowedMethods AllowedOrigins
    And ApplyServerSideEncryptionByDefault BlockPublicAcls BlockPublicPolicy BlockedEncryptionTypes
    Body BucketKeyEnabled CORSConfiguration CORSRules ChecksumCRC32 ChecksumCRC32C ChecksumCRC64NVME
    ChecksumSHA1 ChecksumSHA256 CreateBucketConfiguration Date Days DaysAfterInitiation
    DefaultRetention Delete DisplayName ETag EmailAddress EncryptionType Event Events Expiration
    ExpiredObjectDeleteMarker ExposeHeaders Filter FilterRules Grantee Grants ID Id IgnorePublicAcls
    KMSMasterKeyID Key LastModifiedTime LegalHold LifecycleConfiguration LocationConstraint
    MaxAgeSeconds Mode MultipartUpload Name NewerNoncurrentVersions NoncurrentDays
    NoncurrentVersionExpiration NotificationConfiguration ObjectLockConfiguration ObjectLockEnabled
    ObjectOwnership ObjectSizeGreaterThan ObjectSizeLessThan Objects Owner OwnershipControls
    PartNumber Parts Permission Policy Prefix PublicAccessBlockConfiguration Queue QueueArn
    QueueConfiguration QueueConfigurations Quiet RestrictPublicBuckets RetainUntilDate Retention
    Rule Rules SSEAlgorithm ServerSideEncryptionConfiguration Size Status Tag TagSet Tagging Tags
    Topic TopicArn TopicConfiguration TopicConfigurations Type URI Value VersionId
    VersioningConfiguration Years
""")
REFUSED_ELEMENTS = words("""
    Bucket ChecksumMD5 ChecksumSHA512 ChecksumXXHASH128 ChecksumXXHASH3 ChecksumXXHASH64
    CloudFunctionConfiguration DefaultEventHold EventBridgeConfiguration EventHold
    EventHoldDuration LambdaFunctionConfigurations Location MFADelete NoncurrentVersionTransition
    NoncurrentVersionTransitions Transition Transitions
""")
# Where the model's first value is refused, or "1" would be.
VALUES = {"BucketNamespace": "global", "CopySource": "none/none"}


def members(operation: OperationModel) -> dict[str, Shape]:
    return operation.input_shape.members if operation.input_shape else {}


def is_in_head(shape: Shape) -> bool:
    return shape.serialization.get("location") in {"header", "headers", "querystring"}


def ask(operation: OperationModel, bucket: str, member: str = "", *, as_link: bool = False) -> int:
    """The status of a request without a body that has the required members, and `member`."""
    path, _, subresource = operation.http["requestUri"].partition("?")
    path = path.format_map({"Bucket": bucket, "Key+": "k"})
    query, headers = [subresource] if subresource else [], {}
    for name, shape in members(operation).items():
        if is_in_head(shape) and name in {member, *operation.input_shape.required_members}:
            item = shape.member if shape.type_name == "list" else shape
            value = VALUES.get(name) or (getattr(item, "enum", None) or ["1"])[0]
            wire, location = shape.serialization["name"], shape.serialization["location"]
            wire += "a" if location == "headers" else ""
            if location == "querystring" or (as_link and wire.startswith("x-amz-")):
                query.append(f"{wire}={quote(value, safe='')}")
            elif name != "ContentLength":
                headers[wire] = value
    # Only this tells it from ListBuckets.
    if operation.name == "ListDirectoryBuckets":
        query.append("max-directory-buckets=1")
    url = f"{HTTP}{path}?{'&'.join(query)}".rstrip("?")
    request = AWSRequest(operation.http["method"], url, headers)
    signer = S3SigV4QueryAuth if as_link else S3SigV4Auth
    signer(CREDENTIALS, "s3", "us-east-1").add_auth(request)
    return send(request.method, request.url, headers=dict(request.headers)).status


def elements(name: str, shape: Shape) -> Iterator[str]:
    yield name
    while shape.type_name == "list":
        shape = shape.member
    if shape.type_name == "structure" and name not in REFUSED_ELEMENTS:
        for inner in shape.members.items():
            yield from elements(*inner)


def test_every_member_is_classified() -> None:
    head, body = set(), set()
    for operation in map(MODEL.operation_model, OPERATIONS):
        for name, shape in members(operation).items():
            if is_in_head(shape):
                head.add(name)
            elif "location" not in shape.serialization:
                body.update(elements(name, shape))
    assert head == IMPLEMENTED | REFUSED
    assert body == ELEMENTS | REFUSED_ELEMENTS


def test_every_other_operation_is_refused(s3, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    # Its request line is that of a form's upload to a bucket of that name.
    others = set(MODEL.operation_names) - OPERATIONS - {"WriteGetObjectResponse"}
    statuses = {name: ask(MODEL.operation_model(name), bucket) for name in others}
    assert {name: it for name, it in statuses.items() if it not in {405, 501}} == {}


@pytest.mark.parametrize("as_link", [False, True], ids=["headers", "presigned"])
def test_each_header_and_parameter_is_taken_or_refused(s3, bucket: str, as_link: bool) -> None:
    # It keeps DeleteBucket from succeeding.
    s3.put_object(Bucket=bucket, Key="stays")
    wrong = []
    for operation in map(MODEL.operation_model, sorted(OPERATIONS)):
        for name in (name for name, shape in members(operation).items() if is_in_head(shape)):
            status = ask(operation, bucket, name, as_link=as_link)
            if (status == 501) != (name in REFUSED):
                wrong.append((operation.name, name, status))
    assert wrong == []


def test_elements_that_are_not_implemented_are_refused(s3, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    lock = {"ObjectLockEnabled": "Enabled"}
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    s3.put_object(Bucket=bucket, Key="k")
    upload = {
        "Key": "k",
        "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"],
    }
    part = {"PartNumber": 1, "ETag": s3.upload_part(Bucket=bucket, PartNumber=1, **upload)["ETag"]}
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2100, 1, 1, tzinfo=UTC)}
    default = {"Mode": "GOVERNANCE", "Days": 1, "DefaultEventHold": {"Days": 1}}
    rule = {"Status": "Enabled", "Prefix": "", "Expiration": {"Days": 9}}
    move = {"StorageClass": "GLACIER"}
    function = {"LambdaFunctionArn": "arn", "Events": ["s3:ObjectCreated:*"]}
    cases = [
        *(
            (s3.complete_multipart_upload, upload, {"Parts": [part | {name: "AA=="}]})
            for name in REFUSED_ELEMENTS
            if name.startswith("Checksum")
        ),
        (s3.put_object_retention, {"Key": "k"}, retention | {"EventHold": "ON"}),
        (s3.put_object_retention, {"Key": "k"}, retention | {"EventHoldDuration": {"Days": 1}}),
        (s3.put_object_lock_configuration, {}, lock | {"Rule": {"DefaultRetention": default}}),
        (s3.put_bucket_versioning, {}, {"Status": "Enabled", "MFADelete": "Enabled"}),
        (s3.create_bucket, {}, {"Bucket": {"Type": "Directory"}}),
        (s3.create_bucket, {}, {"Location": {"Name": "zone"}}),
        (s3.put_bucket_lifecycle, {}, {"Rules": [rule | {"Transition": move}]}),
        (s3.put_bucket_lifecycle, {}, {"Rules": [rule | {"NoncurrentVersionTransition": move}]}),
        (s3.put_bucket_notification_configuration, {}, {"EventBridgeConfiguration": {}}),
        (
            s3.put_bucket_notification_configuration,
            {},
            {"LambdaFunctionConfigurations": [function]},
        ),
    ]
    for call, more, document in cases:
        operation = MODEL.operation_model(s3.meta.method_to_api_mapping[call.__name__])
        with pytest.raises(ClientError, match=r"NotImplemented|MalformedXML"):
            call(
                Bucket=bucket, **more, **{operation.input_shape.serialization["payload"]: document}
            )


def test_an_event_hold_is_refused_in_an_upload_and_in_a_form(s3, bucket: str) -> None:
    with refused("NotImplemented"):
        s3.put_object(Bucket=bucket, Key="k", ObjectLockEventHold="ON")
    hold = {"x-amz-object-lock-event-hold": "ON"}
    form = s3.generate_presigned_post(bucket, "k", hold, [hold])
    parts = [*form["fields"].items(), ("file", "data")]
    head = "--b\r\nContent-Disposition: form-data; name="
    body = "".join(f'{head}"{name}"\r\n\r\n{value}\r\n' for name, value in parts) + "--b--\r\n"
    answer = send("POST", form["url"], body, {"Content-Type": "multipart/form-data; boundary=b"})
    assert (answer.status, keys(s3, bucket)) == (501, [])
