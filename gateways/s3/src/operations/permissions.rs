//! Reads and sets what decides access: ACLs, the policy, the public access block and ownership.

use hedgerow_iam::POLICY_BYTES_MAX;
use hedgerow_namespace::SetPolicyError;
use hedgerow_namespace::grants::POLICY;
use hyper::StatusCode;
use s3s::dto::{OwnershipControls, PublicAccessBlockConfiguration};

use super::attributes::set_version;
use crate::access::acl::{Account, Acl, Grantee, OWNERSHIP, Ownership};
use crate::access::{Access, Action, PUBLIC_ACCESS, Subject};
use crate::body::{Payload, SETTING_BYTES_MAX};
use crate::error::{Error, Result};
use crate::response::{self, Response};
use crate::xml::{self, Xml};

pub(super) fn bucket_acl(access: &Access<'_>) -> Result<Response> {
    Ok(response::xml(access.bucket_acl()?.to_xml(&access.owner())))
}

pub(super) async fn put_bucket_acl(access: &Access<'_>, body: Payload) -> Result<Response> {
    let acl = replacement(access, Grantee::BucketOwner, body).await?;
    let changed = access.bucket.configure(|config| {
        acl.store(&mut config.documents);
        Ok(())
    });
    changed.await.map(|()| response::ok())
}

pub(super) async fn object_acl(access: &Access<'_>) -> Result<Response> {
    let head = access
        .head(Action::GetObjectAcl, Subject::of(access.request)?)
        .await?;
    let mut response = response::xml(access.acl_of(&head.attributes)?.to_xml(&access.owner()));
    set_version(access, &head, &mut response);
    Ok(response)
}

pub(super) async fn put_object_acl(access: &Access<'_>, body: Payload) -> Result<Response> {
    let subject = Subject::of(access.request)?;
    let head = access.head(Action::PutObjectAcl, subject).await?;
    let acl = replacement(access, access.acl_of(&head.attributes)?.owner, body).await?;
    let changed = access.update(subject, |attributes| {
        if access.acl_of(attributes)?.owner != acl.owner {
            refuse!(
                OperationAborted,
                "another tenant has replaced the object meanwhile"
            );
        }
        acl.store(&mut attributes.notes);
        Ok(())
    });
    let mut response = response::ok();
    set_version(access, &changed.await?, &mut response);
    Ok(response)
}

/// The ACL in the request's headers or body.
async fn replacement(access: &Access<'_>, owner: Grantee, body: Payload) -> Result<Acl> {
    let (call, bucket) = (access.call, access.owner());
    let body = body.read(SETTING_BYTES_MAX).await?;
    if access.ownership == Ownership::Enforced {
        return Err(acls_disabled());
    }
    let acl = match (Acl::is_in_headers(access.request), body.is_empty()) {
        (true, true) => Acl::of_headers(call, &bucket, owner).await?,
        (false, false) => Acl::of_document(call, &bucket, owner, xml::parse(&body)?).await?,
        _ => refuse!(
            InvalidRequest,
            "give the ACL either in headers or in the body"
        ),
    };
    check_not_blocked(access, &acl)?;
    Ok(acl)
}

/// The ACL of an object that the request writes.
pub(super) async fn acl_of_new_object(access: &Access<'_>) -> Result<Acl> {
    let (call, bucket) = (access.call, access.owner());
    let canned = access.request.header("x-amz-acl");
    let writer = call
        .caller()
        .map(|key| Grantee::of(Account::of(key), &bucket));
    let writer = writer.unwrap_or(Grantee::BucketOwner);
    let is_handed_over = canned == Some("bucket-owner-full-control");
    let owner = match access.ownership {
        Ownership::Enforced => Grantee::BucketOwner,
        Ownership::Preferred if is_handed_over => Grantee::BucketOwner,
        Ownership::Preferred | Ownership::Writer => writer.clone(),
    };
    let acl = Acl::of_headers(call, &bucket, owner).await?;
    // Many clients always send `private`, which from the bucket's owner asks for nothing.
    let keeps_it = canned.is_some() && !is_handed_over && writer != Grantee::BucketOwner;
    if access.ownership == Ownership::Enforced && (acl != Acl::default() || keeps_it) {
        return Err(acls_disabled());
    }
    check_not_blocked(access, &acl)?;
    Ok(acl)
}

fn acls_disabled() -> Error {
    error!(
        AccessControlListNotSupported,
        "the bucket's ownership is BucketOwnerEnforced"
    )
}

fn check_not_blocked(access: &Access<'_>, acl: &Acl) -> Result {
    if access.block.block_public_acls == Some(true) && acl.is_public() {
        refuse!(AccessDenied, "the bucket blocks public ACLs");
    }
    Ok(())
}

pub(super) fn policy(access: &Access<'_>) -> Result<Response> {
    match access.config().documents.get(POLICY) {
        Some(text) => Ok(response::text("application/json", text.clone())),
        None => refuse!(NoSuchBucketPolicy, "the bucket has no policy"),
    }
}

pub(super) async fn put_policy(access: &Access<'_>, body: Payload) -> Result<Response> {
    let text = String::from_utf8(body.read(POLICY_BYTES_MAX).await?);
    let text = text.map_err(|_| error!(MalformedPolicy, "the policy is not UTF-8"))?;
    match access.bucket.set_policy(&text).await {
        Ok(()) => Ok(response::no_content()),
        Err(SetPolicyError::Policy(error)) => Err(error.into()),
        Err(SetPolicyError::Bucket(error)) => Err(error.into()),
    }
}

pub(super) async fn delete_policy(access: &Access<'_>) -> Result<Response> {
    access.bucket.remove_policy().await?;
    Ok(response::no_content())
}

pub(super) fn policy_status(access: &Access<'_>) -> Result<Response> {
    let mut xml = Xml::new("PolicyStatus");
    xml.text("IsPublic", access.is_public()?);
    Ok(response::xml(xml))
}

pub(super) fn block(access: &Access<'_>) -> Result<Response> {
    super::document(access, PUBLIC_ACCESS, || {
        let code = "NoSuchPublicAccessBlockConfiguration";
        Error::custom(
            StatusCode::NOT_FOUND,
            code,
            "the bucket has no public access block",
        )
    })
}

pub(super) async fn put_block(
    access: &Access<'_>,
    document: PublicAccessBlockConfiguration,
) -> Result<Response> {
    super::store(access, PUBLIC_ACCESS, xml::print(&document)?).await
}

pub(super) fn ownership(access: &Access<'_>) -> Result<Response> {
    let Some(name) = access.config().documents.get(OWNERSHIP) else {
        refuse!(
            OwnershipControlsNotFoundError,
            "the bucket has no ownership controls"
        );
    };
    let mut xml = Xml::new("OwnershipControls");
    xml.element("Rule", |xml| _ = xml.text("ObjectOwnership", name));
    Ok(response::xml(xml))
}

pub(super) async fn put_ownership(
    access: &Access<'_>,
    document: OwnershipControls,
) -> Result<Response> {
    let [rule] = &document.rules[..] else {
        refuse!(MalformedXML, "ownership controls have one rule");
    };
    let name = rule.object_ownership.as_str();
    if Ownership::parse(name)? == Ownership::Enforced && access.bucket_acl()?.is_shared() {
        refuse!(
            InvalidBucketAclWithObjectOwnership,
            "make the bucket's ACL private first"
        );
    }
    super::store(access, OWNERSHIP, name.into()).await
}
