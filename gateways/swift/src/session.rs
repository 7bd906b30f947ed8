//! [`Session`]: one request with its caller, and what that caller may open.
//!
//! Invariant: a caller without access gets the same answer whether or not the account or the
//! container exists.

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{BucketConfig, EventOrigin, UploadMethod};
use serde_json::Value;

use crate::auth::{Caller, Identity, Level, User, acl};
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::limits::{Intent, name_of};
use crate::names::Tenant;
use crate::request::Request;
use crate::settings::settings_of;

/// Of the caller's name in an event. Keystone's ids have 32 or 64.
const PRINCIPAL_CHARS_MAX: usize = 128;

/// What a request does with a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Reads an object.
    Read,
    /// Lists it, or reads its metadata.
    List,
    /// Changes an object.
    Write,
    /// Creates, changes or deletes it.
    Manage,
}

/// One authenticated request. A response's body keeps a clone to open segments.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) request: Arc<Request>,
    caller: Arc<Caller>,
}

/// Makes the access log name the `bucket` of a `container`, as S3 and the audit log do.
fn note_bucket(scope: &hedgerow_protocol::RequestScope, container: &str, bucket: &str) {
    if container != bucket {
        scope.notes.note(|facts| {
            let source = facts.source.as_mut().map(|(name, _)| name);
            for name in facts
                .bucket
                .iter_mut()
                .chain(source)
                .filter(|name| *name == container)
            {
                bucket.clone_into(name);
            }
        });
    }
}

impl Session {
    pub(crate) fn new(gateway: Arc<Gateway>, request: Arc<Request>, caller: Caller) -> Self {
        Self {
            gateway,
            request,
            caller: Arc::new(caller),
        }
    }

    pub(crate) fn env(&self) -> &Env {
        self.gateway.env()
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn user(&self) -> Option<&User> {
        match self.caller() {
            Caller::User(user) => Some(user),
            Caller::Anonymous | Caller::TempUrl(_) => None,
        }
    }

    /// The tenant of an account.
    pub(crate) async fn tenant(&self, account: &str) -> Result<Tenant> {
        let names = &self.gateway.names;
        let own = self.user().and_then(|user| user.tenant.as_ref());
        match own.filter(|own| names.tenant_name(account) == Some(own.name.as_str())) {
            Some(own) => Ok(own.clone()),
            None => names.tenant(account).await?.ok_or_else(|| self.denial()),
        }
    }

    /// What the caller may do in all of an account.
    pub(crate) fn level(&self, tenant: &Tenant) -> Level {
        let user = self.user().filter(|user| user.belongs_to(tenant));
        user.map_or(Level::None, |user| user.level)
    }

    /// Demands a level of access to a whole account.
    pub(crate) fn require(&self, tenant: &Tenant, level: Level) -> Result<&User> {
        let user = self.user().filter(|_| self.level(tenant) >= level);
        user.ok_or_else(|| self.denial())
    }

    /// The bucket of a container, if the caller may do this with it.
    pub(crate) async fn open(
        &self,
        tenant: &Tenant,
        name: &str,
        access: Access,
        intent: Intent<'_>,
    ) -> Result<Bucket> {
        let is_granted = self.is_granted(tenant, name, access);
        if !is_granted && access == Access::Manage {
            return Err(self.denial());
        }
        let (names, scope) = (&self.gateway.names, &self.request.scope);
        let bucket = names.bucket_within(tenant.id, name, scope).await?;
        if let Some(bucket) = &bucket {
            note_bucket(scope, name, &bucket.entry().disk.record.name);
        }
        let is_listed = |bucket: &Bucket| self.is_listed(tenant, bucket, access);
        if !is_granted && !bucket.as_ref().is_some_and(is_listed) {
            return Err(self.denial());
        }
        let known_as = bucket.as_ref().map_or(name, name_of);
        match intent {
            Intent::Do(action, target) => self.check_limits(known_as, action, target)?,
            Intent::CheckedLater if bucket.is_none() && !self.may_see(name) => {
                return Err(self.denial());
            }
            Intent::CheckedLater => {}
        }
        let bucket = bucket.ok_or_else(|| Error::not_found("no such container"))?;
        self.check_restrictions(&bucket)?;
        Ok(bucket.attributed_to(|| self.origin()))
    }

    /// What the events of its changes say about the request.
    fn origin(&self) -> EventOrigin {
        let (request, mut origin) = (&self.request, EventOrigin::default());
        if request.method == "COPY" || request.header("x-copy-from").is_some() {
            origin.method = UploadMethod::Copy;
        }
        origin.principal = match self.user().map(|user| &user.identity) {
            Some(Identity::Key { id: name, .. } | Identity::Keystone { user: name, .. }) => {
                name.chars().take(PRINCIPAL_CHARS_MAX).collect()
            }
            None => String::new(),
        };
        let address = request
            .client
            .address
            .map(|ip| ip.to_canonical().to_string());
        (origin.address, origin.request_id) = (address.unwrap_or_default(), request.id.clone());
        origin
    }

    /// Whether the caller has this access without an ACL.
    fn is_granted(&self, tenant: &Tenant, container: &str, access: Access) -> bool {
        match (self.caller(), access) {
            // It names an object, so it lists only to find that object's segments.
            (Caller::TempUrl(grant), Access::Read | Access::List | Access::Write) => {
                grant.covers(tenant, container)
            }
            (_, Access::Read | Access::List) => self.level(tenant) >= Level::Read,
            (_, Access::Write | Access::Manage) => self.level(tenant) == Level::Full,
        }
    }

    /// Whether a container's ACL gives the caller this access.
    fn is_listed(&self, tenant: &Tenant, bucket: &Bucket, access: Access) -> bool {
        let settings = settings_of(bucket);
        let may_be_public = !blocks_public_access(bucket.config());
        let tenants = match access {
            Access::Write => settings.write_tenants.as_ref(),
            Access::Read | Access::List | Access::Manage => settings.read_tenants.as_ref(),
        };
        let names_user = |list: &str, user: &User| {
            acl::items(list).any(|item| {
                (may_be_public || item != acl::ANY_USER) && user.is_named(item, tenants, tenant)
            })
        };
        match access {
            Access::Manage => false,
            Access::Write => (self.user())
                .is_some_and(|user| !user.is_read_only && names_user(&settings.write, user)),
            Access::Read | Access::List => {
                let (list, referer) = (&settings.read, self.request.header("referer"));
                let is_public = may_be_public
                    && acl::allows_referer(list, referer)
                    && (access == Access::Read || acl::allows_listings(list));
                is_public || self.user().is_some_and(|user| names_user(list, user))
            }
        }
    }

    /// What binds the owner too.
    pub(crate) fn check_restrictions(&self, bucket: &Bucket) -> Result<()> {
        let policy = bucket.config().documents.get("s3.policy");
        if policy.is_some_and(|policy| !only_allows(policy)) {
            return Err(Error::forbidden(
                "the bucket's S3 policy has a Deny, so it is served through S3 only",
            ));
        }
        let address = self.request.client.address;
        let is_admitted = bucket.entry().disk.access_rules().is_ok_and(|rules| {
            let mut ranges = rules.ip_ranges.iter();
            rules.ip_ranges.is_empty()
                || address.is_some_and(|address| ranges.any(|range| range.contains(address)))
        });
        if !is_admitted {
            return Err(Error::forbidden("the bucket does not admit this address"));
        }
        Ok(())
    }

    pub(crate) fn denial(&self) -> Error {
        match self.caller() {
            Caller::Anonymous => Error::unauthorized("this needs a token in X-Auth-Token"),
            Caller::TempUrl(_) => Error::unauthorized("the temporary URL does not cover this"),
            Caller::User(user) => Error::forbidden(user.denial()),
        }
    }
}

/// Whether every statement of an S3 policy is an Allow. One that cannot be read is not.
fn only_allows(policy: &str) -> bool {
    let allows = |statement: &Value| statement["Effect"] == "Allow";
    serde_json::from_str::<Value>(policy).is_ok_and(|policy| match &policy["Statement"] {
        Value::Array(statements) => statements.iter().all(allows),
        statement => allows(statement),
    })
}

/// Whether any part of S3's public access block is on.
fn blocks_public_access(config: &BucketConfig) -> bool {
    let block = config.documents.get("s3.public-access");
    block.is_some_and(|block| block.contains("true"))
}
