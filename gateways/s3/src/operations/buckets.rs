//! Lists, creates and deletes buckets, and sets their versioning.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::TenantId;
use hedgerow_iam::Verdict;
use hedgerow_protocol::{
    AccessKeyView, BucketConfig, BucketEntry, DiskEdit, Edit, NewBucket, ObjectError, Principal,
    Role, Versioning, check_bucket_name,
};
use s3s::dto::{CreateBucketConfiguration, VersioningConfiguration};

use super::{lock, tags};
use crate::access::acl::{Account, Acl, Grantee, OWNERSHIP, Ownership};
use crate::access::{Access, Action, Subject};
use crate::body::{Payload, SETTING_BYTES_MAX};
use crate::error::Result;
use crate::gateway::Call;
use crate::response::{self, Response, SetHeader as _};
use crate::unsupported;
use crate::xml::{self, Xml};

/// The region that clients assume, and that S3 therefore never spells out.
const DEFAULT_REGION: &str = "us-east-1";
/// The document with the region that a bucket's creator named. It is only reported.
const REGION: &str = "s3.region";
/// Of a label of a host name (RFC 1035 2.3.4). SDKs fail on a region that is none.
const REGION_BYTES_MAX: usize = 63;
/// How long a listing that does not filter by region waits for its buckets' regions.
const REGIONS_TIMEOUT: Duration = Duration::from_secs(3);
/// Buckets whose regions are asked for at once.
const REGIONS_AT_ONCE: usize = 16;

fn caller(call: &Call) -> Result<&AccessKeyView> {
    let missing = || error!(AccessDenied, "{} needs a signature", call.operation.name());
    call.caller().ok_or_else(missing)
}

pub(super) async fn list(call: &Call) -> Result<Response> {
    let (key, request) = (caller(call)?, &call.request);
    unsupported::check(call.operation, request)?;
    let region = request.parameter("bucket-region");
    let limit = request.parsed_parameter::<std::num::NonZeroUsize>("max-buckets")?;
    let prefix = request.parameter("prefix");
    let after = request.parameter("continuation-token").unwrap_or_default();
    let verdict = call.verdict("", Action::ListAllMyBuckets, Subject::default());
    if matches!(verdict, Verdict::Deny { .. }) {
        call.check_limits("", Action::ListAllMyBuckets, Subject::default())?;
    }
    let limit = limit.map_or(usize::MAX, usize::from);
    let range = hedgerow_namespace::BucketRange {
        prefix: prefix.unwrap_or_default(),
        after,
        // One more tells whether the page is the last.
        limit: limit.checked_add(1).filter(|_| region.is_none()),
    };
    let visible = |name: &str| verdict == Verdict::Allow || call.may_see(name);
    let (store, mut memory) = (&call.gateway.store, call.gateway.store.expansion());
    let mut buckets = (store.buckets(key.tenant, range, visible, &mut memory)).await?;
    if let Some(region) = region {
        buckets = in_region(call, buckets, region, limit).await?;
    }
    let next = (buckets.len() > limit).then(|| &buckets[limit - 1].disk.record.name);
    let page = &buckets[..limit.min(buckets.len())];
    // Amazon's S3, too, has regions only in a listing that has a parameter.
    let has_parameter = limit < usize::MAX || prefix.is_some() || !after.is_empty();
    let regions = match region {
        None if has_parameter => regions(call, page).await,
        _ => vec![region.map(str::to_owned); page.len()],
    };
    let mut xml = Xml::new("ListAllMyBucketsResult");
    xml.element("Owner", |xml| Account::of(key).write(xml));
    xml.element("Buckets", |xml| {
        for (bucket, region) in page.iter().zip(&regions) {
            xml.element("Bucket", |xml| {
                xml.text("Name", &bucket.disk.record.name)
                    .text("CreationDate", bucket.shape.created)
                    .optional("BucketRegion", region.as_deref());
            });
        }
    });
    xml.optional("ContinuationToken", next)
        .optional("Prefix", prefix);
    Ok(response::xml(xml))
}

/// The region that `entry` reports. Only a bucket's holder knows it.
async fn ask_region(call: &Call, entry: &BucketEntry) -> std::result::Result<String, ObjectError> {
    let bucket = call.gateway.store.describe(entry.clone().into()).await?;
    Ok(region_of(call, bucket.config()).to_owned())
}

/// The region of each of `buckets` that answers in time. The others are listed all the same.
async fn regions(call: &Call, buckets: &[BucketEntry]) -> Vec<Option<String>> {
    let env = call.env();
    let deadline = env.now() + REGIONS_TIMEOUT;
    let mut regions = Vec::new();
    for some in buckets.chunks(REGIONS_AT_ONCE) {
        if env.now() >= deadline {
            break;
        }
        let mut asked = Vec::new();
        for entry in some {
            asked.push(env.deadline(deadline, Box::pin(ask_region(call, entry))));
        }
        for answer in join_all(asked).await {
            regions.push(answer.ok().and_then(std::result::Result::ok));
        }
    }
    regions.resize(buckets.len(), None);
    regions
}

/// The first `limit` of `buckets` that report `region`, and one more if there is one.
async fn in_region(
    call: &Call,
    buckets: Vec<BucketEntry>,
    region: &str,
    limit: usize,
) -> Result<Vec<BucketEntry>> {
    let mut found = Vec::new();
    for entry in buckets {
        let reported = ask_region(call, &entry).await;
        match reported {
            Ok(reported) if reported == region => found.push(entry),
            Ok(_) | Err(ObjectError::NoSuchBucket) => {}
            Err(error) => return Err(error.into()),
        }
        if found.len() > limit {
            break;
        }
    }
    Ok(found)
}

pub(super) async fn create(call: &Call, body: Payload) -> Result<Response> {
    let (key, name, store) = (caller(call)?, &call.request.bucket, &call.gateway.store);
    if key.read_only {
        refuse!(AccessDenied, "the access key is read-only");
    }
    // rclone creates a bucket before it uploads. That changes nothing if the bucket exists.
    let may_create = call.check_limits(name, Action::CreateBucket, Subject::default());
    let is_known = may_create.is_err() && call.may_see(name) && store.bucket(name).await.is_ok();
    if !is_known {
        may_create?;
    }
    unsupported::check(call.operation, &call.request)?;
    check_name(name)?;
    let body = body.read(SETTING_BYTES_MAX).await?;
    let mut wanted = first_config(call, key).await?;
    let class = apply_body(call, &body, &mut wanted).await?;
    check_settings_allowed(call, &wanted)?;
    let new = NewBucket {
        nonce: store.env().random("s3-create-bucket").bits(),
        name: name.clone(),
        settings: DiskEdit {
            class: (class.clone().or(key.class.clone())).map_or(Edit::Keep, Edit::Set),
            ..DiskEdit::default()
        },
        ..NewBucket::default()
    };
    let created = match is_known {
        true => Err(ObjectError::NameTaken),
        false => store.service().create(principal(call, key), new).await,
    };
    match created {
        Err(ObjectError::NameTaken) => check_same(call, key, class, &wanted).await?,
        Err(error) => return Err(error.into()),
        Ok(_) if wanted == BucketConfig::default() => {}
        Ok(entry) => {
            let configured = async {
                let bucket = store.describe(entry.into()).await?;
                let edit = |config: &mut BucketConfig| {
                    config.documents.extend(wanted.documents.clone());
                    if wanted.versioning != Versioning::Off {
                        config.versioning = wanted.versioning;
                    }
                    Ok::<_, ObjectError>(())
                };
                bucket.configure(edit).await
            };
            if let Err(cause) = configured.await {
                refuse!(
                    InternalError,
                    "the bucket was created, but not configured: {cause}"
                );
            }
        }
    }
    let mut response = response::ok();
    response.set("location", format!("/{name}"));
    Ok(response)
}

/// A limited key may give a new bucket only the settings that it could change afterwards.
fn check_settings_allowed(call: &Call, wanted: &BucketConfig) -> Result {
    let has = |document: &str| wanted.documents.contains_key(document);
    for (is_wanted, action) in [
        (
            Acl::load(&wanted.documents)?.is_shared(),
            Action::PutBucketAcl,
        ),
        (has(OWNERSHIP), Action::PutBucketOwnershipControls),
        (has(tags::TAGS), Action::PutBucketTagging),
        (
            wanted.has_object_lock(),
            Action::PutBucketObjectLockConfiguration,
        ),
    ] {
        if is_wanted {
            call.check_limits(&call.request.bucket, action, Subject::default())?;
        }
    }
    Ok(())
}

fn check_name(name: &str) -> Result {
    check_bucket_name(name).map_err(|reason| error!(InvalidBucketName, "{reason}"))?;
    let is_hash =
        |rest: &str| rest.len() == 40 && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    if name.strip_prefix("swift-").is_some_and(is_hash) {
        refuse!(
            InvalidBucketName,
            "names of this form are reserved for Swift's containers"
        );
    }
    Ok(())
}

fn principal(call: &Call, key: &AccessKeyView) -> Principal {
    Principal {
        name: format!("key:{}", key.name),
        role: match key.tenant {
            TenantId(0) => Role::Operator,
            tenant => Role::Tenant(tenant),
        },
        source: (call.client.address.map(|address| address.to_string())).unwrap_or_default(),
    }
}

/// Adds the body's region and tags. Returns the class of a `LocationConstraint` `REGION:CLASS`.
async fn apply_body(call: &Call, body: &[u8], config: &mut BucketConfig) -> Result<Option<String>> {
    if body.is_empty() {
        return Ok(None);
    }
    let document: CreateBucketConfiguration = xml::parse_whole(body)?;
    if let Some(given) = document.tags.filter(|given| !given.is_empty()) {
        let stored = tags::bucket_document(given)?;
        config.documents.insert(tags::TAGS.into(), stored);
    }
    if document.bucket.is_some() || document.location.is_some() {
        refuse!(NotImplemented, "directory buckets are not supported");
    }
    let location = document.location_constraint.as_ref();
    let location = location.map_or("", |location| location.as_str());
    let (region, class) = location.split_once(':').unwrap_or((location, ""));
    let is_label = (1..=REGION_BYTES_MAX).contains(&region.len())
        && region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_label && region != call.gateway.config.region {
        config.documents.insert(REGION.into(), region.into());
    }
    if class.is_empty() {
        return Ok(None);
    }
    let classes = call.gateway.store.service().classes().await?;
    if !classes.iter().any(|known| known.name == class) {
        refuse!(
            InvalidLocationConstraint,
            "no class of service is called {class:?}"
        );
    }
    Ok(Some(class.into()))
}

/// What the request's headers ask of a new bucket.
async fn first_config(call: &Call, key: &AccessKeyView) -> Result<BucketConfig> {
    let mut config = BucketConfig::default();
    let acl = Acl::of_headers(call, &Account::of(key), Grantee::BucketOwner).await?;
    acl.store(&mut config.documents);
    if let Some(ownership) = call.request.header("x-amz-object-ownership") {
        if Ownership::parse(ownership)? == Ownership::Enforced && acl.is_shared() {
            refuse!(
                InvalidBucketAclWithObjectOwnership,
                "BucketOwnerEnforced allows no ACL"
            );
        }
        config.documents.insert(OWNERSHIP.into(), ownership.into());
    }
    if call.request.flag("x-amz-bucket-object-lock-enabled")? {
        lock::enable(&mut config);
    }
    Ok(config)
}

/// Creating one's own bucket again succeeds, as in S3, but only if it is as the request asks.
async fn check_same(
    call: &Call,
    key: &AccessKeyView,
    class: Option<String>,
    wanted: &BucketConfig,
) -> Result {
    let bucket = match call.gateway.store.bucket(&call.request.bucket).await {
        Ok(bucket) if bucket.entry().disk.record.tenant == key.tenant => bucket,
        Ok(_) | Err(ObjectError::NoSuchBucket) => return Err(ObjectError::NameTaken.into()),
        Err(error) => return Err(error.into()),
    };
    let present = &bucket.config().documents;
    let differs =
        |(name, document): (&String, _)| name != REGION && present.get(name) != Some(document);
    if wanted.documents.iter().any(differs)
        || (class.is_some() && class != bucket.entry().disk.labels().class)
    {
        refuse!(
            BucketAlreadyExists,
            "you have this bucket already, with other settings"
        );
    }
    if Acl::load(present)? != Acl::load(&wanted.documents)? {
        refuse!(
            BucketAlreadyOwnedByYou,
            "you have this bucket already, with another ACL"
        );
    }
    Ok(())
}

pub(super) fn region<'a>(access: &'a Access<'_>) -> &'a str {
    region_of(access.call, access.config())
}

fn region_of<'a>(call: &'a Call, config: &'a BucketConfig) -> &'a str {
    (config.documents.get(REGION)).unwrap_or(&call.gateway.config.region)
}

pub(super) fn head(access: &Access<'_>) -> Response {
    let mut response = response::ok();
    response.set("x-amz-bucket-region", region(access));
    response
}

pub(super) async fn delete(access: &Access<'_>) -> Result<Response> {
    access.bucket.delete_bucket().await?;
    Ok(response::no_content())
}

pub(super) fn location(access: &Access<'_>) -> Response {
    let mut xml = Xml::new("LocationConstraint");
    let region = region(access);
    if region != DEFAULT_REGION {
        xml.content(region);
    }
    response::xml(xml)
}

pub(super) fn versioning(access: &Access<'_>) -> Response {
    let status = match access.config().versioning {
        Versioning::Off => None,
        Versioning::Enabled => Some("Enabled"),
        Versioning::Suspended => Some("Suspended"),
    };
    let mut xml = Xml::new("VersioningConfiguration");
    xml.optional("Status", status);
    response::xml(xml)
}

pub(super) async fn put_versioning(
    access: &Access<'_>,
    document: VersioningConfiguration,
) -> Result<Response> {
    if document
        .mfa_delete
        .is_some_and(|status| status.as_str() != "Disabled")
    {
        refuse!(NotImplemented, "MFA delete is not supported");
    }
    let is_enabled = match document.status.as_ref().map(|status| status.as_str()) {
        Some("Enabled") => true,
        Some("Suspended") => false,
        _ => refuse!(MalformedXML, "Status must be Enabled or Suspended"),
    };
    match access.bucket.set_versioning(is_enabled).await {
        Err(ObjectError::Locked) => refuse!(InvalidBucketState, "object lock needs versioning"),
        set => Ok(set.map(|()| response::ok())?),
    }
}
