//! Access control lists, and who owns an object.
//!
//! Invariant: a grant is matched by its tenant's id, which a cluster never reuses, and by its name,
//! since an earlier release may have restored the grant from a cluster with other ids.
//! The bucket's owner is stored by role, so a clone or another owner does not keep the former's.

use std::collections::BTreeMap;

use hedgerow_env::TenantId;
use hedgerow_protocol::{AccessKeyView, BucketConfig};
use s3s::dto::AccessControlPolicy;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::gateway::Call;
use crate::request::Request;
use crate::xml::Xml;

/// The document of a bucket, and the note of an object, that holds an [`Acl`] in JSON.
const STORED: &str = "s3.acl";
/// The document that holds a bucket's [`Ownership`].
pub(crate) const OWNERSHIP: &str = "s3.ownership";
/// Stands for no tenant. No tenant can have this name.
const NO_TENANT: &str = "none";
/// As in S3.
const GRANTS_MAX: usize = 100;
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// A tenant, as S3's account. Its canonical id is its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) tenant: TenantId,
    pub(crate) name: String,
}

impl Account {
    pub(crate) fn new(tenant: TenantId, name: Option<String>) -> Self {
        let name = name.unwrap_or_else(|| NO_TENANT.into());
        Self { tenant, name }
    }

    pub(crate) fn of(key: &AccessKeyView) -> Self {
        Self::new(key.tenant, key.tenant_name.clone())
    }

    pub(crate) async fn named(call: &Call, name: &str) -> Result<Option<Self>> {
        let wanted = Some(name).filter(|name| *name != NO_TENANT);
        if wanted.is_some_and(|name| hedgerow_protocol::check_label("tenant", name, "").is_err()) {
            return Ok(None);
        }
        let found = call.gateway.store.service().account(wanted).await?;
        Ok(found.map(|account| Self::new(account.tenant, Some(name.into()))))
    }

    pub(crate) fn write(&self, xml: &mut Xml) {
        xml.text("ID", &self.name).text("DisplayName", &self.name);
    }
}

/// Who owns what another tenant writes, and whether ACLs apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    Writer,
    Preferred,
    Enforced,
}

impl Ownership {
    pub(crate) fn parse(name: &str) -> Result<Self> {
        match name {
            "ObjectWriter" => Ok(Self::Writer),
            "BucketOwnerPreferred" => Ok(Self::Preferred),
            "BucketOwnerEnforced" => Ok(Self::Enforced),
            _ => refuse!(InvalidArgument, "{name:?} is no kind of object ownership"),
        }
    }

    pub(super) fn of(config: &BucketConfig) -> Result<Self> {
        let name = config.documents.get(OWNERSHIP);
        name.map_or(Ok(Self::Writer), |name| Self::parse(name))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Permission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

impl Permission {
    /// Each with its name and its header.
    const ALL: [(Self, &str, &str); 5] = [
        (Self::Read, "READ", "x-amz-grant-read"),
        (Self::Write, "WRITE", "x-amz-grant-write"),
        (Self::ReadAcp, "READ_ACP", "x-amz-grant-read-acp"),
        (Self::WriteAcp, "WRITE_ACP", "x-amz-grant-write-acp"),
        (
            Self::FullControl,
            "FULL_CONTROL",
            "x-amz-grant-full-control",
        ),
    ];
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Grantee {
    BucketOwner,
    Account(Account),
    Everyone,
    Authenticated,
}

impl Grantee {
    pub(crate) fn of(account: Account, bucket_owner: &Account) -> Self {
        match account.tenant == bucket_owner.tenant {
            true => Self::BucketOwner,
            false => Self::Account(account),
        }
    }

    /// From one of `id`, `uri` and `emailAddress`, and its value.
    async fn resolve(call: &Call, bucket_owner: &Account, kind: &str, value: &str) -> Result<Self> {
        match (kind.to_ascii_lowercase().as_str(), value) {
            ("id", _) => match Account::named(call, value).await? {
                Some(account) => Ok(Self::of(account, bucket_owner)),
                None => refuse!(InvalidArgument, "no tenant is called {value:?}"),
            },
            ("uri", EVERYONE) => Ok(Self::Everyone),
            ("uri", AUTHENTICATED) => Ok(Self::Authenticated),
            ("emailaddress", _) => refuse!(
                UnresolvableGrantByEmailAddress,
                "tenants have no addresses: give a tenant's name as the id"
            ),
            _ => refuse!(InvalidArgument, "{kind}={value} is no grantee"),
        }
    }

    fn is_group(&self) -> bool {
        matches!(self, Self::Everyone | Self::Authenticated)
    }

    fn includes(&self, tenant: Option<&Account>) -> bool {
        match self {
            // The owner's keys need no grant.
            Self::BucketOwner => false,
            Self::Account(account) => Some(account) == tenant,
            Self::Everyone => true,
            Self::Authenticated => tenant.is_some(),
        }
    }

    fn write(&self, bucket_owner: &Account, xml: &mut Xml) {
        let kind = if self.is_group() {
            "Group"
        } else {
            "CanonicalUser"
        };
        let schema = "http://www.w3.org/2001/XMLSchema-instance";
        let tag = format!("Grantee xmlns:xsi=\"{schema}\" xsi:type=\"{kind}\"");
        xml.element(&tag, |xml| match self {
            Self::BucketOwner => bucket_owner.write(xml),
            Self::Account(account) => account.write(xml),
            Self::Everyone => _ = xml.text("URI", EVERYONE),
            Self::Authenticated => _ = xml.text("URI", AUTHENTICATED),
        });
    }
}

/// The owner and the grants of a bucket, an object or an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acl {
    pub(crate) owner: Grantee,
    grants: Vec<(Grantee, Permission)>,
}

impl Default for Acl {
    fn default() -> Self {
        Self::private(Grantee::BucketOwner)
    }
}

impl Acl {
    pub(crate) fn private(owner: Grantee) -> Self {
        let grants = vec![(owner.clone(), Permission::FullControl)];
        Self { owner, grants }
    }

    /// From a bucket's documents or an object's notes.
    pub(crate) fn load(stored: &BTreeMap<String, String>) -> Result<Self> {
        let acl = stored.get(STORED).map(|text| serde_json::from_str(text));
        let acl = acl
            .transpose()
            .map_err(|cause| error!(InternalError, "stored ACL: {cause}"))?;
        Ok(acl.unwrap_or_default())
    }

    pub(crate) fn store(&self, stored: &mut BTreeMap<String, String>) {
        stored.remove(STORED);
        if *self != Self::default() {
            let text = serde_json::to_string(self).expect("plain data");
            stored.insert(STORED.into(), text);
        }
    }

    /// Whether a request has a canned ACL or grants in its headers.
    pub(crate) fn is_in_headers(request: &Request) -> bool {
        let mut names = Permission::ALL.iter().map(|row| row.2).chain(["x-amz-acl"]);
        names.any(|name| request.header(name).is_some())
    }

    /// The one that the request's headers give to something of `owner`'s.
    pub(crate) async fn of_headers(call: &Call, bucket: &Account, owner: Grantee) -> Result<Self> {
        let mut named = Vec::new();
        for (permission, _, header) in Permission::ALL {
            for grantee in call
                .request
                .header(header)
                .into_iter()
                .flat_map(|list| list.split(','))
            {
                let (kind, value) = grantee.trim().split_once('=').unwrap_or((grantee, ""));
                named.push((kind, value.trim_matches('"'), permission));
            }
        }
        match call.request.header("x-amz-acl") {
            None if !named.is_empty() => Self::resolve(call, bucket, owner, named).await,
            Some(_) if !named.is_empty() => {
                refuse!(InvalidRequest, "give either a canned ACL or grants")
            }
            canned => Self::canned(canned.unwrap_or("private"), owner),
        }
    }

    /// The one that a request's body gives to something of `owner`'s.
    pub(crate) async fn of_document(
        call: &Call,
        bucket: &Account,
        owner: Grantee,
        document: AccessControlPolicy,
    ) -> Result<Self> {
        let present = Self::private(owner.clone()).owner_account(bucket).name;
        if document
            .owner
            .and_then(|owner| owner.id)
            .is_some_and(|id| id != present)
        {
            refuse!(
                AccessDenied,
                "an ACL cannot change the owner, which is {present}"
            );
        }
        let mut named = Vec::new();
        for grant in document.grants.iter().flatten() {
            let name = grant.permission.as_ref().map(|name| name.as_str());
            let permission = Permission::ALL.iter().find(|row| Some(row.1) == name);
            let grantee = grant.grantee.as_ref().and_then(|grantee| {
                let ways = [
                    ("id", &grantee.id),
                    ("uri", &grantee.uri),
                    ("emailAddress", &grantee.email_address),
                ];
                (ways.into_iter()).find_map(|(kind, value)| Some((kind, value.as_deref()?)))
            });
            let (Some((kind, value)), Some(row)) = (grantee, permission) else {
                refuse!(
                    MalformedACLError,
                    "a grant needs a grantee and a permission"
                );
            };
            named.push((kind, value, row.0));
        }
        Self::resolve(call, bucket, owner, named).await
    }

    async fn resolve(
        call: &Call,
        bucket: &Account,
        owner: Grantee,
        named: Vec<(&str, &str, Permission)>,
    ) -> Result<Self> {
        if named.len() > GRANTS_MAX {
            refuse!(MalformedACLError, "an ACL has at most {GRANTS_MAX} grants");
        }
        let mut grants = Vec::new();
        for (kind, value, permission) in named {
            grants.push((
                Grantee::resolve(call, bucket, kind, value).await?,
                permission,
            ));
        }
        // Groups come first, as in a canned ACL.
        grants.sort_by_key(|(grantee, _)| !grantee.is_group());
        Ok(Self { owner, grants })
    }

    fn canned(name: &str, owner: Grantee) -> Result<Self> {
        use Permission::{FullControl, Read, Write};
        let mut grants = match name {
            "private" => vec![],
            "public-read" => vec![(Grantee::Everyone, Read)],
            "public-read-write" => vec![(Grantee::Everyone, Read), (Grantee::Everyone, Write)],
            "authenticated-read" => vec![(Grantee::Authenticated, Read)],
            "bucket-owner-read" => vec![(Grantee::BucketOwner, Read)],
            "bucket-owner-full-control" => vec![(Grantee::BucketOwner, FullControl)],
            "aws-exec-read" | "log-delivery-write" => {
                refuse!(NotImplemented, "the canned ACL {name} is not supported")
            }
            _ => refuse!(InvalidArgument, "{name:?} is no canned ACL"),
        };
        grants.retain(|(grantee, _)| *grantee != owner);
        grants.push((owner.clone(), FullControl));
        Ok(Self { owner, grants })
    }

    pub(super) fn grants(
        &self,
        tenant: Option<&Account>,
        wanted: Permission,
        groups: bool,
    ) -> bool {
        let is_about_acl = matches!(wanted, Permission::ReadAcp | Permission::WriteAcp);
        (is_about_acl && self.is_owned_by(tenant))
            || self.grants.iter().any(|(grantee, permission)| {
                [wanted, Permission::FullControl].contains(permission)
                    && (groups || !grantee.is_group())
                    && grantee.includes(tenant)
            })
    }

    pub(super) fn is_owned_by(&self, tenant: Option<&Account>) -> bool {
        self.owner.includes(tenant)
    }

    pub(crate) fn is_public(&self) -> bool {
        self.grants.iter().any(|(grantee, _)| grantee.is_group())
    }

    /// Whether it grants anything to others than its own and the bucket's owner.
    pub(crate) fn is_shared(&self) -> bool {
        let mut grantees = self.grants.iter().map(|(grantee, _)| grantee);
        grantees.any(|grantee| *grantee != self.owner && *grantee != Grantee::BucketOwner)
    }

    pub(crate) fn owner_account(&self, bucket_owner: &Account) -> Account {
        match &self.owner {
            Grantee::Account(account) => account.clone(),
            _ => bucket_owner.clone(),
        }
    }

    pub(crate) fn to_xml(&self, bucket_owner: &Account) -> Xml {
        let mut xml = Xml::new("AccessControlPolicy");
        xml.element("Owner", |xml| self.owner_account(bucket_owner).write(xml));
        xml.element("AccessControlList", |xml| {
            for (grantee, permission) in &self.grants {
                let row = Permission::ALL.iter().find(|row| row.0 == *permission);
                xml.element("Grant", |xml| {
                    grantee.write(bucket_owner, xml);
                    xml.optional("Permission", row.map(|row| row.1));
                });
            }
        });
        xml
    }
}
