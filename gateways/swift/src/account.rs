//! Requests on an account: its listing, totals and metadata.

use std::collections::BTreeMap;

use hedgerow_iam::{Action, Verdict};
use hedgerow_protocol::{BucketEntry, BucketUsage, ObjectError};
use hyper::{Method, StatusCode};

use crate::auth::Level;
use crate::container::policy_of;
use crate::error::{Error, Result};
use crate::listing::{Format, Query};
use crate::metadata;
use crate::names::Tenant;
use crate::response::{self, Headers as _, Response};
use crate::session::Session;

/// How often a change of metadata is begun again because another came first.
const CONFLICTS_MAX: usize = 16;

pub(crate) async fn serve(session: &Session, tenant: &Tenant, name: &str) -> Result<Response> {
    if session.request.method == Method::POST {
        post(session, tenant).await
    } else {
        get(session, tenant, name).await
    }
}

async fn get(session: &Session, tenant: &Tenant, name: &str) -> Result<Response> {
    session.require(tenant, Level::Read)?;
    let (request, names) = (&session.request, &session.gateway.names);
    let (format, query) = (Format::of(request)?, Query::of(request)?);
    let account = names.account(tenant).await?;
    let store = &session.gateway.store;
    let mut memory = store.expansion();
    let mut containers = names.containers(tenant.id, &mut memory).await?;
    let verdict = session.verdict("", Action::ListAllMyBuckets, "");
    if matches!(verdict, Verdict::Deny { .. }) {
        session.check_limits("", Action::ListAllMyBuckets, "")?;
    }
    containers.retain(|_, entry| {
        let bucket = &entry.disk.record.name;
        if !session.may_list_all(bucket) {
            entry.usage = BucketUsage::default();
        }
        verdict == Verdict::Allow || session.may_see(bucket)
    });
    let mut response = if request.method == Method::HEAD {
        format.without_listing()
    } else {
        query
            .containers(&containers, (format, store))?
            .into_response(name)
    };
    show_totals(&mut response, "x-account", containers.values());
    let mut policies = BTreeMap::<String, Vec<&BucketEntry>>::new();
    for entry in containers.values() {
        policies.entry(policy_of(entry)).or_default().push(entry);
    }
    for (policy, entries) in policies {
        let prefix = format!("x-account-storage-policy-{policy}");
        show_totals(&mut response, &prefix, entries.into_iter());
    }
    let is_owner = session.level(tenant) == Level::Full && !session.is_narrowed();
    metadata::show(&mut response, "account", &account.record.metadata, is_owner);
    if let Some(quota) = account.quota_bytes {
        response.set("x-account-meta-quota-bytes", quota);
    }
    Ok(response)
}

fn show_totals<'a>(
    response: &mut Response,
    prefix: &str,
    entries: impl Iterator<Item = &'a BucketEntry>,
) {
    let (mut containers, mut objects, mut bytes) = (0_u64, 0_u64, 0_u64);
    for entry in entries {
        containers += 1;
        objects = objects.saturating_add(entry.usage.objects);
        bytes = bytes.saturating_add(entry.usage.bytes);
    }
    response.set(&format!("{prefix}-container-count"), containers);
    response.set(&format!("{prefix}-object-count"), objects);
    response.set(&format!("{prefix}-bytes-used"), bytes);
}

async fn post(session: &Session, tenant: &Tenant) -> Result<Response> {
    session.require(tenant, Level::Full)?;
    if session.is_narrowed() {
        return Err(Error::forbidden(
            "access denied: a key with limits or an expiry, or a session, cannot change its account",
        ));
    }
    let changes = metadata::changes(&session.request, "account")?;
    let is_quota = |header: &String| {
        header.starts_with("x-account-quota-") || header.starts_with("x-remove-account-quota-")
    };
    if changes.contains_key("quota-bytes") || session.request.headers.keys().any(is_quota) {
        return Err(Error::forbidden(
            "an account's quota is its tenant's, which an administrator sets",
        ));
    }
    for _ in 0..CONFLICTS_MAX {
        let stored = session.gateway.names.account(tenant).await?;
        let mut account = stored.clone();
        metadata::apply(&mut account.record.metadata, &changes)?;
        for name in changes.keys() {
            account.record.set_suspended(name, false);
        }
        if account != stored {
            match session.gateway.store.service().set_account(account).await {
                Err(ObjectError::Conflict) => continue,
                outcome => outcome?,
            }
        }
        return Ok(response::empty(StatusCode::NO_CONTENT));
    }
    Err(ObjectError::Busy.into())
}
