//! [`Access`]: decides what one request may do with one bucket.
//!
//! In this order: a read-only key changes nothing; the limits of the key and the session must allow
//! it; a policy's Deny refuses; the owner's keys, a policy's Allow or an ACL's grant admit;
//! everything else is refused.

pub(crate) mod acl;
mod facts;
mod grant;
mod limits;

use std::collections::BTreeMap;

pub(crate) use hedgerow_iam::Action;
use hedgerow_iam::{BucketPolicy, Verdict};
use hedgerow_namespace::grants::{POLICY, POLICY_KEYS, POLICY_TENANTS};
use hedgerow_namespace::sse::CustomerKey;
use hedgerow_namespace::{Bucket, Download};
use hedgerow_protocol::{
    Attributes, BucketConfig, ObjectError, ObjectHead, ObjectRange, Upload, VersionChoice,
};
use s3s::dto::PublicAccessBlockConfiguration;

use self::acl::{Account, Acl, Ownership, Permission};
use self::facts::RequestFacts;
use self::grant::Grant;
pub(crate) use self::grant::needs_object;
use crate::error::{Error, Result};
use crate::gateway::Call;
use crate::request::Request;
use crate::routes::Operation;
use crate::xml;

/// The document that holds a bucket's public access block. The Swift gateway reads it too.
pub(crate) const PUBLIC_ACCESS: &str = "s3.public-access";

/// What an action is done to.
#[derive(Clone, Copy, Default)]
pub(crate) struct Subject<'a> {
    /// Empty for the bucket itself.
    pub(crate) key: &'a str,
    pub(crate) version: VersionChoice,
    /// Those of the version or upload, once it has been found.
    pub(crate) object: Option<&'a Attributes>,
    /// The tags that the request sets.
    pub(crate) tags: Option<&'a BTreeMap<String, String>>,
    /// In place of the request's prefix.
    pub(crate) prefix: Option<&'a str>,
    /// In place of the request's `If-Match`.
    pub(crate) if_match: Option<&'a str>,
}

impl<'a> Subject<'a> {
    /// What the request's URL names.
    pub(crate) fn of(request: &'a Request) -> Result<Self> {
        Ok(Self {
            key: &request.key,
            version: request.version()?,
            ..Self::default()
        })
    }

    pub(crate) fn with_object(self, object: &'a Attributes) -> Self {
        let object = Some(object);
        Self { object, ..self }
    }
}

/// A request and a bucket.
pub(crate) struct Access<'a> {
    pub(crate) call: &'a Call,
    pub(crate) request: &'a Request,
    pub(crate) bucket: Bucket,
    pub(crate) block: PublicAccessBlockConfiguration,
    pub(crate) ownership: Ownership,
    policy: Option<BucketPolicy>,
}

impl<'a> Access<'a> {
    /// Looks a bucket up. The header `expected` may say whose it must be.
    pub(crate) async fn to(call: &'a Call, name: &str, expected: &str) -> Result<Self> {
        let bucket = call.gateway.bucket(name, &call.request).await?;
        let access = Self::of(call, bucket.attributed_to(|| call.origin()))?;
        match call.request.header(expected) {
            Some(owner) if owner != access.owner().name => {
                refuse!(AccessDenied, "the bucket's owner is not {owner:?}")
            }
            _ => Ok(access),
        }
    }

    pub(crate) fn of(call: &'a Call, bucket: Bucket) -> Result<Self> {
        let config = bucket.config();
        let block = config.documents.get(PUBLIC_ACCESS);
        let block = block.map(|text| xml::parse(text.as_bytes())).transpose()?;
        let document = |name: &str| config.documents.get(name).map(String::as_str);
        let stored =
            |text| BucketPolicy::stored(text, document(POLICY_TENANTS), document(POLICY_KEYS));
        Ok(Self {
            call,
            request: &call.request,
            block: block.unwrap_or_default(),
            ownership: Ownership::of(config)?,
            policy: document(POLICY).map(stored).transpose()?,
            bucket,
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.bucket.entry().disk.record.name
    }

    pub(crate) fn config(&self) -> &BucketConfig {
        self.bucket.config()
    }

    pub(crate) fn owner(&self) -> Account {
        let disk = &self.bucket.entry().disk;
        Account::new(disk.record.tenant, disk.labels().tenant)
    }

    /// The ACL of an object or upload, as it applies.
    pub(crate) fn acl_of(&self, object: &Attributes) -> Result<Acl> {
        self.stored_acl(&object.notes)
    }

    pub(crate) fn bucket_acl(&self) -> Result<Acl> {
        self.stored_acl(&self.config().documents)
    }

    fn stored_acl(&self, stored: &BTreeMap<String, String>) -> Result<Acl> {
        match self.ownership {
            Ownership::Enforced => Ok(Acl::default()),
            Ownership::Preferred | Ownership::Writer => Acl::load(stored),
        }
    }

    pub(crate) fn is_public(&self) -> Result<bool> {
        let by_acl = self.bucket_acl()?.is_public() && self.block.ignore_public_acls != Some(true);
        Ok(by_acl || self.policy.as_ref().is_some_and(BucketPolicy::is_public))
    }

    /// Refuses unless the caller may do `action`.
    pub(crate) fn check(&self, action: Action, subject: Subject<'_>) -> Result {
        let action = action.for_version(subject.version);
        let caller = self.call.caller();
        if caller.is_some_and(|key| key.read_only) && !action.is_read() {
            refuse!(AccessDenied, "the access key is read-only");
        }
        let is_probe = self.call.operation == Operation::HeadBucket;
        if !(is_probe && self.call.may_see(self.name())) {
            self.call.check_limits(self.name(), action, subject)?;
        }
        let is_owner = self.is_owner();
        let is_allowed = match self.decide(action, subject) {
            Some(Verdict::Deny { names_keys }) => {
                // As for an account's root user in S3: no blanket Deny locks the owner out for good.
                is_owner && action.is_about_policy() && !names_keys
            }
            _ if is_owner => true,
            Some(Verdict::Allow) if !self.is_policy_restricted() => true,
            _ => self.is_granted(action, subject)?,
        };
        if !is_allowed {
            refuse!(AccessDenied, "s3:{} is not allowed", action.name());
        }
        Ok(())
    }

    /// What the bucket's policy says, if it has one.
    fn decide(&self, action: Action, subject: Subject<'_>) -> Option<Verdict> {
        let (call, owner) = (self.call, self.bucket.entry().disk.record.tenant);
        let facts = RequestFacts {
            call,
            action,
            subject,
        };
        Some((self.policy.as_ref()?).decide(call.caller(), owner, facts.query(self.name())))
    }

    fn is_owner(&self) -> bool {
        let owner = self.bucket.entry().disk.record.tenant;
        self.call.caller().is_some_and(|key| key.tenant == owner)
    }

    fn is_policy_restricted(&self) -> bool {
        let is_restricted = self.block.restrict_public_buckets == Some(true);
        is_restricted && self.policy.as_ref().is_some_and(BucketPolicy::is_public)
    }

    fn is_granted(&self, action: Action, subject: Subject<'_>) -> Result<bool> {
        let account = self.call.caller().map(Account::of);
        let tenant = account.as_ref();
        let with_groups = self.block.ignore_public_acls != Some(true);
        let grants = |acl: Acl, permission| acl.grants(tenant, permission, with_groups);
        let object = subject
            .object
            .map(|object| self.acl_of(object))
            .transpose()?;
        Ok(match Grant::of(action) {
            Grant::Never | Grant::NeverOnObject => false,
            Grant::Bucket(permission) => grants(self.bucket_acl()?, permission),
            Grant::Object(permission) => object.is_some_and(|acl| grants(acl, permission)),
            Grant::Upload => {
                object.is_some_and(|acl| acl.is_owned_by(tenant))
                    || grants(self.bucket_acl()?, Permission::Write)
            }
        })
    }

    /// Refuses an ACL, tags or the like on a new object unless the caller may set them. Whoever may
    /// write by the bucket's ACL may.
    pub(crate) fn check_with_new_object(&self, action: Action, subject: Subject<'_>) -> Result {
        self.call.check_limits(self.name(), action, subject)?;
        let is_denied = matches!(self.decide(action, subject), Some(Verdict::Deny { .. }));
        if !is_denied && self.is_granted(Action::PutObject, subject)? {
            return Ok(());
        }
        self.check(action, subject)
    }

    /// A version, if the caller may do `action` to it.
    pub(crate) async fn head(&self, action: Action, subject: Subject<'_>) -> Result<ObjectHead> {
        let head = self.bucket.head(subject.key, subject.version).await;
        let head = head.map_err(|error| self.not_found(error, action, subject))?;
        self.check(action, subject.with_object(&head.attributes))?;
        Ok(head)
    }

    /// A range of a version, if the caller may read it.
    pub(crate) async fn open(
        &self,
        subject: Subject<'_>,
        range: ObjectRange,
        key: Option<&CustomerKey>,
    ) -> Result<Download> {
        let action = Action::GetObject;
        if self.check(action, subject).is_err() {
            // The object's ACL or tags may still admit the caller. No data is read to find out.
            self.head(action, subject).await?;
        }
        let download = self
            .bucket
            .get_with_key(subject.key, subject.version, range, key)
            .await;
        if matches!(download, Err(ObjectError::Invalid(_))) {
            // Only who may read it learns whether a key fits.
            self.head(action, subject).await?;
        }
        let download = download.map_err(|error| self.not_found(error, action, subject))?;
        self.check(action, subject.with_object(&download.head().attributes))?;
        Ok(download)
    }

    /// Changes a version's attributes, if the caller may do the request's action to it.
    pub(crate) async fn update(
        &self,
        subject: Subject<'_>,
        edit: impl Fn(&mut Attributes) -> Result + Send + Sync,
    ) -> Result<ObjectHead> {
        let action = self.call.operation.action();
        self.head(action, subject).await?;
        let checked = |head: &mut ObjectHead| {
            self.check(action, subject.with_object(&head.attributes))?;
            edit(&mut head.attributes)
        };
        (self
            .bucket
            .update(subject.key, subject.version, false, checked))
        .await
    }

    /// Keeps what a policy may test of a new upload's headers, for its later requests.
    pub(crate) fn remember_headers(&self, upload: &mut Attributes) {
        facts::remember_headers(self.request, upload);
    }

    /// An upload, if the caller may do the request's action to it.
    pub(crate) async fn upload(&self) -> Result<Upload> {
        let found = self.find_upload().await?;
        self.check_upload(found.as_ref().map(|upload| &upload.attributes))?;
        Ok(found.ok_or(ObjectError::NoSuchUpload)?)
    }

    /// As [`Self::upload`]. A repeated completion finds none, and is decided by the object that it made.
    pub(crate) async fn upload_to_complete(&self) -> Result<Option<Upload>> {
        let found = self.find_upload().await?;
        if let Some(upload) = &found {
            self.check_upload(Some(&upload.attributes))?;
        } else {
            let head = self
                .bucket
                .head(&self.request.key, VersionChoice::Current)
                .await;
            self.check_upload(head.as_ref().ok().map(|head| &head.attributes))?;
        }
        Ok(found)
    }

    async fn find_upload(&self) -> Result<Option<Upload>> {
        let Some(id) = self.request.upload() else {
            return Ok(None);
        };
        match self.bucket.upload(&self.request.key, id).await {
            Err(ObjectError::NoSuchUpload) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    fn check_upload(&self, object: Option<&Attributes>) -> Result {
        let subject = Subject {
            object,
            tags: object.map(|object| &object.tags),
            ..Subject::of(self.request)?
        };
        self.check(self.call.operation.action(), subject)
    }

    /// Only a caller who may list the bucket learns that a key does not exist.
    fn not_found(&self, error: ObjectError, action: Action, subject: Subject<'_>) -> Error {
        let marker = match error {
            ObjectError::NoSuchKey | ObjectError::NoSuchVersion => None,
            ObjectError::DeleteMarker { stamp, is_null } => Some(stamp.version_id(is_null)),
            _ => return error.into(),
        };
        let listing = |prefix| Subject {
            prefix: Some(prefix),
            ..Subject::default()
        };
        // File systems over S3 look for an object of a folder's name before they list the folder.
        let folder = format!("{}/", subject.key);
        let verdict = (self.call).verdict(self.name(), Action::ListBucket, listing(subject.key));
        let prefix = if verdict == Verdict::Silent {
            &folder
        } else {
            subject.key
        };
        if self.check(Action::ListBucket, listing(prefix)).is_err() {
            // The same refusal as for a key that exists.
            let action = action.for_version(subject.version);
            let limited = self.call.check_limits(self.name(), action, subject).err();
            return limited
                .unwrap_or_else(|| error!(AccessDenied, "s3:{} is not allowed", action.name()));
        }
        let Some(marker) = marker else {
            return Error::from(error).with_header("x-amz-delete-marker", false);
        };
        let error = match subject.version {
            VersionChoice::Current => error.into(),
            _ => error!(MethodNotAllowed, "the version is a delete marker"),
        };
        (error.with_header("x-amz-delete-marker", true)).with_header("x-amz-version-id", marker)
    }
}
