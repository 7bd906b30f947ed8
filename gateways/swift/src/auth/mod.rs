//! Who makes a request: the holder of a token or of a temporary URL, or nobody.
//!
//! Invariant: credentials that are wrong are an error, and never count as none.

mod access_rules;
pub(crate) mod acl;
mod keystone;
mod keystone_client;
pub(crate) mod temp_url;
pub(crate) mod token;

use std::sync::Arc;

use hedgerow_http::Client;
use hedgerow_namespace::grants::{TenantIds, tenant_of_item};
use hedgerow_protocol::{ACCESS_KEY_ID_BYTES, Principal, RequestFacts, Role};
use hmac::{KeyInit, Mac};

pub(crate) use self::keystone::Keystone;
use crate::error::{Error, Result};
use crate::gateway::Gateway;
use crate::names::{ACCOUNT_PREFIX, NO_TENANT, Tenant};
use crate::request::{Request, Target};

pub(crate) enum Caller {
    Anonymous,
    User(User),
    TempUrl(temp_url::Grant),
}

impl Caller {
    /// Tells the access log who it is. The store has noted an access key.
    pub(crate) fn describe(&self, facts: &mut RequestFacts) {
        facts.is_authenticated = !matches!(self, Self::Anonymous);
        if let Self::User(user) = self
            && let Identity::Keystone { user: id, .. } = &user.identity
        {
            facts.user = Some(id.clone());
            facts.tenant = user.tenant.as_ref().and_then(Tenant::logged_name);
        }
    }
}

/// What a user may do in all of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Only what ACLs grant.
    None,
    Read,
    Full,
}

/// Who vouches for a user.
pub(crate) enum Identity {
    Key {
        id: String,
        name: String,
        /// Its tenant is younger than every ACL that names tenants without their ids.
        is_tenant_granted_by_id: bool,
    },
    Keystone {
        user: String,
        project: Option<String>,
        /// In lower case.
        roles: Vec<String>,
    },
}

/// The holder of a token.
pub(crate) struct User {
    pub(crate) identity: Identity,
    /// `None` for a Keystone user without a project, or whose project has no tenant.
    pub(crate) tenant: Option<Tenant>,
    /// In that tenant's account.
    pub(crate) level: Level,
    /// No ACL lets it write.
    pub(crate) is_read_only: bool,
    /// The class of its containers, unless it names a storage policy.
    pub(crate) class: Option<String>,
    /// Its access key or session, with their limits; `None` for a user of Keystone.
    pub(crate) credentials: Option<Arc<hedgerow_iam::Caller>>,
}

impl User {
    pub(crate) fn belongs_to(&self, tenant: &Tenant) -> bool {
        self.tenant.as_ref().is_some_and(|own| own.id == tenant.id)
    }

    /// Whether an item of an ACL of one of `owner`'s containers means this user. `tenants` are those
    /// that the ACL named when it was set.
    pub(crate) fn is_named(&self, item: &str, tenants: Option<&TenantIds>, owner: &Tenant) -> bool {
        match (&self.identity, item.split_once(':')) {
            (_, Some(("*", "*"))) => true,
            // A derived id is unique, whichever account it logs in to. An imported one may be the
            // name of somebody else's user.
            (Identity::Key { id, .. }, Some((account, user))) if user != "*" => {
                let account = account.strip_prefix(ACCOUNT_PREFIX).unwrap_or(account);
                let is_own = self.tenant.as_ref().is_some_and(|own| own.name == account);
                let is_derived = id.len() == ACCESS_KEY_ID_BYTES && id.starts_with("HR");
                !account.starts_with('.') && user == id && (is_derived || is_own)
            }
            (
                Identity::Key {
                    is_tenant_granted_by_id,
                    ..
                },
                _,
            ) => self.tenant.as_ref().is_some_and(|own| {
                let is_meant = |ids: &TenantIds| ids.get(&own.name) == Some(&own.id);
                tenant_of_item(item) == Some(own.name.as_str())
                    && tenants.map_or(!*is_tenant_granted_by_id, is_meant)
            }),
            (Identity::Keystone { user, project, .. }, Some((its_project, its_user))) => {
                (its_project == "*" || Some(its_project) == project.as_deref())
                    && (its_user == "*" || its_user == user)
            }
            (Identity::Keystone { roles, .. }, None) => {
                self.belongs_to(owner) && roles.contains(&item.to_lowercase())
            }
        }
    }

    /// The user as the creator of one of `tenant`'s buckets.
    pub(crate) fn principal(&self, tenant: &Tenant, client: Client) -> Principal {
        Principal {
            name: match &self.identity {
                Identity::Key { name, .. } => format!("key:{name}"),
                Identity::Keystone { user, .. } => format!("keystone:{user}"),
            },
            role: if tenant.name == NO_TENANT {
                Role::Operator
            } else {
                Role::Tenant(tenant.id)
            },
            source: client.address.map(|ip| ip.to_string()).unwrap_or_default(),
        }
    }

    /// Why a request is refused. It tells only of the user.
    pub(crate) fn denial(&self) -> String {
        let Some(tenant) = &self.tenant else {
            return "access denied: the token has no project, or its project has no tenant".into();
        };
        let access = match self.level {
            Level::None => "has no operator or reader role in",
            Level::Read => "can only read",
            Level::Full => "is for",
        };
        let name = &tenant.name;
        format!("access denied: the token {access} the account {ACCOUNT_PREFIX}{name}")
    }
}

pub(crate) async fn authenticate(
    gateway: &Gateway,
    request: &Request,
    target: Target<'_>,
) -> Result<Caller> {
    if request.parameter("temp_url_sig").is_some() {
        let grant = temp_url::verify(gateway, request, target).await?;
        return Ok(Caller::TempUrl(grant));
    }
    let Some(token) = (request.header("x-auth-token")).or(request.header("x-storage-token")) else {
        return Ok(Caller::Anonymous);
    };
    // One of our own tokens is never shown to Keystone.
    let user = match &gateway.keystone {
        Some(keystone) if !token.starts_with(token::PREFIX) => {
            keystone.user(&gateway.names, request, token).await?
        }
        _ => token::user(gateway, request, token).await?,
    };
    let user = user.ok_or_else(|| Error::unauthorized("the token is not valid, or has expired"))?;
    Ok(Caller::User(user))
}

fn hmac<M: Mac + KeyInit>(key: &str, message: &str) -> Vec<u8> {
    let mut mac = M::new_from_slice(key.as_bytes()).expect("HMAC takes a key of any length");
    mac.update(message.as_bytes());
    mac.finalize().into_bytes().to_vec()
}
