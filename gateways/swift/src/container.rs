//! Requests on a container: its creation and deletion, listing, metadata, ACLs and quotas.

use std::collections::BTreeSet;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_iam::Action;
use hedgerow_namespace::Bucket;
use hedgerow_namespace::grants::{TEMP_URL_KEYS, TenantIds, tenant_of_item};
use hedgerow_protocol::{BucketConfig, BucketEntry, BucketUsage, Versioning};
use hyper::{Method, StatusCode};

use crate::auth::{Level, acl};
use crate::error::{Error, Result};
use crate::limits::{Intent, name_of};
use crate::listing::{Format, Query};
use crate::metadata::{self, Metadata};
use crate::names::{Tenant, is_tenant_name};
use crate::response::{self, Headers as _, Response};
use crate::session::{Access, Session};
use crate::settings::{Settings, settings_of};
use crate::text;

/// The storage policy of a bucket without a class. No class has an upper-case letter.
pub(crate) const DEFAULT_POLICY: &str = "Policy-0";
/// Tenants that one ACL names, each of which is looked up. As many as an S3 ACL has grants.
const ACL_TENANTS_MAX: usize = 100;

pub(crate) fn policy_of(entry: &BucketEntry) -> String {
    let class = entry.disk.labels().class;
    class.unwrap_or_else(|| DEFAULT_POLICY.into())
}

pub(crate) async fn serve(session: &Session, tenant: &Tenant, name: &str) -> Result<Response> {
    match session.request.method {
        Method::PUT => put(session, tenant, name).await,
        Method::POST => {
            let bucket = (session.open(tenant, name, Access::Manage, Intent::CheckedLater)).await?;
            let changes = Changes::of(session).await?;
            changes.check_limits(session, name_of(&bucket))?;
            changes.store(&bucket).await?;
            Ok(changes.response(StatusCode::NO_CONTENT))
        }
        Method::DELETE => {
            delete(session, tenant, name).await?;
            Ok(response::empty(StatusCode::NO_CONTENT))
        }
        _ => get(session, tenant, name).await,
    }
}

pub(crate) async fn delete(session: &Session, tenant: &Tenant, name: &str) -> Result<()> {
    let intent = Intent::Do(Action::DeleteBucket, "");
    let bucket = session.open(tenant, name, Access::Manage, intent).await?;
    Ok(bucket.delete_bucket().await?)
}

async fn get(session: &Session, tenant: &Tenant, name: &str) -> Result<Response> {
    let bucket = (session.open(tenant, name, Access::List, Intent::CheckedLater)).await?;
    let request = &session.request;
    let (format, query) = (Format::of(request)?, Query::of(request)?);
    let action = match request.parameter("versions") {
        Some(_) => Action::ListBucketVersions,
        None => Action::ListBucket,
    };
    if request.method != Method::HEAD || !session.may_see(name_of(&bucket)) {
        session.check_limits(name_of(&bucket), action, query.prefix())?;
    }
    let usage = match session.may_list_all(name_of(&bucket)) {
        true => bucket.usage().await?,
        false => BucketUsage::default(),
    };
    let mut response = if request.method == Method::HEAD {
        format.without_listing()
    } else if request.parameter("versions").is_some() {
        session.require(tenant, Level::Read)?;
        query.versions(&bucket, request).await?.into_response(name)
    } else {
        query.objects(&bucket, format).await?.into_response(name)
    };
    let (config, created) = (bucket.config(), bucket.entry().shape.created);
    let settings = settings_of(&bucket);
    response.set("x-container-object-count", usage.objects);
    response.set("x-container-bytes-used", usage.bytes);
    if config.versioning != Versioning::Off {
        let is_enabled = config.versioning == Versioning::Enabled;
        response.set(
            "x-versions-enabled",
            if is_enabled { "True" } else { "False" },
        );
        response.set("x-container-bytes-used", usage.total_bytes);
    }
    response.set("x-storage-policy", policy_of(bucket.entry()));
    response.set("x-timestamp", text::timestamp(created));
    response.set_modified(created.max(settings.modified));
    let is_owner = session.level(tenant) == Level::Full && !session.is_narrowed();
    metadata::show(&mut response, "container", &settings.metadata, is_owner);
    for (name, quota) in [
        ("bytes", config.quota_bytes),
        ("count", config.quota_objects),
    ] {
        if let Some(quota) = quota {
            response.set(&format!("x-container-meta-quota-{name}"), quota);
        }
    }
    for (name, list) in [("read", &settings.read), ("write", &settings.write)] {
        if is_owner && !list.is_empty() {
            response.set(&format!("x-container-{name}"), list);
        }
    }
    Ok(response)
}

async fn put(session: &Session, tenant: &Tenant, name: &str) -> Result<Response> {
    let user = session.require(tenant, Level::Full)?;
    let (request, names) = (&session.request, &session.gateway.names);
    let changes = Changes::of(session).await?;
    let policy = requested_policy(session).await?;
    let found = names.bucket(tenant.id, name).await?;
    changes.check_limits(session, found.as_ref().map_or(name, name_of))?;
    let (bucket, is_new) = match found {
        Some(bucket) => (bucket, false),
        None => {
            session.check_limits(name, Action::CreateBucket, "")?;
            // A request that will be refused must not leave a container behind.
            changes.apply(&mut BucketConfig::default(), tenant.id)?;
            let class = policy.clone().or_else(|| user.class.clone());
            let class = class.filter(|class| class != DEFAULT_POLICY);
            let principal = user.principal(tenant, request.client);
            names.create(principal, tenant.id, name, class).await?
        }
    };
    session.check_restrictions(&bucket)?;
    let present = policy_of(bucket.entry());
    if !is_new && policy.is_some_and(|policy| policy != present) {
        return Err(Error::conflict(format!(
            "the container exists with the storage policy {present}"
        )));
    }
    if !is_new || changes != Changes::default() {
        changes.store(&bucket).await?;
    }
    let status = if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::ACCEPTED
    };
    Ok(changes.response(status))
}

/// The policy that `X-Storage-Policy` names, in any case.
async fn requested_policy(session: &Session) -> Result<Option<String>> {
    let Some(wanted) = session.request.header("x-storage-policy") else {
        return Ok(None);
    };
    let classes = session.gateway.store.service().classes().await?;
    let mut policies: Vec<String> = classes.into_iter().map(|class| class.name).collect();
    policies.push(DEFAULT_POLICY.into());
    let exact = policies.iter().find(|name| *name == wanted);
    match exact.or_else(|| {
        policies
            .iter()
            .find(|name| name.eq_ignore_ascii_case(wanted))
    }) {
        Some(policy) => Ok(Some(policy.clone())),
        None => Err(Error::bad_request(format!(
            "there is no storage policy {wanted}; there are {}",
            policies.join(", ")
        ))),
    }
}

/// A new ACL, with the tenants that it names.
#[derive(PartialEq, Eq)]
struct BoundAcl {
    list: String,
    tenants: TenantIds,
}

impl BoundAcl {
    /// The ACL of this `kind` that the request sets or removes.
    async fn of(session: &Session, kind: &str) -> Result<Option<Self>> {
        let headers = &session.request.headers;
        let list = match headers.get(&format!("x-container-{kind}")) {
            Some(list) => acl::normalize(list, kind == "read")?,
            None if headers.contains_key(&format!("x-remove-container-{kind}")) => String::new(),
            None => return Ok(None),
        };
        let named: BTreeSet<&str> = acl::items(&list).filter_map(tenant_of_item).collect();
        if named.len() > ACL_TENANTS_MAX {
            let text = format!("an ACL names at most {ACL_TENANTS_MAX} tenants or projects");
            return Err(Error::bad_request(text));
        }
        let tenants = session.gateway.names.tenant_ids(named).await?;
        Ok(Some(Self { list, tenants }))
    }

    fn unknown_tenants(&self) -> impl Iterator<Item = &str> {
        let named = acl::items(&self.list).filter_map(tenant_of_item);
        named.filter(|name| is_tenant_name(name) && !self.tenants.contains_key(*name))
    }
}

/// What a PUT or a POST changes. `None` leaves a setting as it is.
#[derive(Default, PartialEq, Eq)]
struct Changes {
    metadata: Metadata,
    /// The suspension in force, if `metadata` has a key of temporary URLs.
    suspension: Option<WallTime>,
    read: Option<BoundAcl>,
    write: Option<BoundAcl>,
    quota_bytes: Option<Option<u64>>,
    quota_objects: Option<Option<u64>>,
    keeps_versions: Option<bool>,
}

impl Changes {
    async fn of(session: &Session) -> Result<Self> {
        let mut metadata = metadata::changes(&session.request, "container")?;
        let mut quota = |name: &str| match metadata.remove(name) {
            None => Ok(None),
            Some(value) if value.is_empty() => Ok(Some(None)),
            Some(value) => (text::number(&value).map(|quota| Some(Some(quota))))
                .ok_or_else(|| Error::bad_request(format!("{name} is not a number"))),
        };
        let (quota_bytes, quota_objects) = (quota("quota-bytes")?, quota("quota-count")?);
        let mut suspension = None;
        if TEMP_URL_KEYS.iter().any(|key| metadata.contains_key(*key)) {
            let asking = session.gateway.store.service().container_key_suspension();
            suspension = asking.await?;
        }
        Ok(Self {
            metadata,
            suspension,
            read: BoundAcl::of(session, "read").await?,
            write: BoundAcl::of(session, "write").await?,
            quota_bytes,
            quota_objects,
            keeps_versions: session
                .request
                .header("x-versions-enabled")
                .map(text::is_true),
        })
    }

    /// ACLs, and metadata such as that of CORS, open the container as a policy could.
    fn check_limits(&self, session: &Session, bucket: &str) -> Result<()> {
        let is_key = |name: &&str| self.metadata.contains_key(*name);
        if session.is_narrowed() && TEMP_URL_KEYS.iter().any(is_key) {
            return Err(Error::forbidden(
                "access denied: a key with limits or an expiry, or a session, cannot set a key of \
                 temporary URLs",
            ));
        }
        if self.keeps_versions.is_some() {
            session.check_limits(bucket, Action::PutBucketVersioning, "")?;
        }
        let only_versions = Self {
            keeps_versions: self.keeps_versions,
            ..Self::default()
        };
        match *self == only_versions {
            true if session.may_see(bucket) => Ok(()),
            true => session.check_limits(bucket, Action::CreateBucket, ""),
            false => session.check_limits(bucket, Action::PutBucketPolicy, ""),
        }
    }

    /// An unknown name is not refused, since it may be that of a Keystone project.
    fn response(&self, status: StatusCode) -> Response {
        let mut response = response::empty(status);
        let acls = self.read.iter().chain(&self.write);
        if let Some(name) = acls.flat_map(BoundAcl::unknown_tenants).next() {
            let text = format!("no tenant is called {name}, so no access key gains by that name");
            response.set("warning", format!("299 hedgerow \"{text}\""));
        }
        response
    }

    fn apply(&self, config: &mut BucketConfig, owner: TenantId) -> Result<()> {
        let mut settings = Settings::under(config, owner);
        metadata::apply(&mut settings.metadata, &self.metadata)?;
        for name in TEMP_URL_KEYS {
            if let Some(time) = self.suspension.filter(|_| self.metadata.contains_key(name)) {
                settings.keys_set_after.insert(name.into(), time);
            }
        }
        if let Some(BoundAcl { list, tenants }) = &self.read {
            (settings.read, settings.read_tenants) = (list.clone(), Some(tenants.clone()));
        }
        if let Some(BoundAcl { list, tenants }) = &self.write {
            (settings.write, settings.write_tenants) = (list.clone(), Some(tenants.clone()));
        }
        settings.store(config);
        config.quota_bytes = self.quota_bytes.unwrap_or(config.quota_bytes);
        config.quota_objects = self.quota_objects.unwrap_or(config.quota_objects);
        config.versioning = match (self.keeps_versions, config.versioning) {
            (Some(true), _) => Versioning::Enabled,
            (Some(false), _) if config.has_object_lock() => {
                return Err(Error::conflict("object lock needs versioning"));
            }
            (Some(false), Versioning::Enabled) => Versioning::Suspended,
            (_, present) => present,
        };
        Ok(())
    }

    async fn store(&self, bucket: &Bucket) -> Result<()> {
        let now = bucket.store().env().wall();
        // Clients PUT a container before each upload: that costs one write a second at most.
        let modified = Settings::of(bucket.config()).modified;
        if *self == Self::default() && text::modified_second(modified) >= text::modified_second(now)
        {
            return Ok(());
        }
        let owner = bucket.entry().disk.record.tenant;
        let edit =
            |config: &mut BucketConfig| self.apply(config, owner).map(|()| touch(config, now));
        bucket.configure(edit).await
    }
}

fn touch(config: &mut BucketConfig, now: WallTime) {
    let mut settings = Settings::of(config);
    settings.modified = settings.modified.max(now);
    settings.store(config);
}
