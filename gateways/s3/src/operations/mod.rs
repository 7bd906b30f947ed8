//! The operations, and the one place from which each is reached.
//!
//! Invariant: [`serve`] authorizes every operation that can be decided without its object. The others
//! reach objects only through the methods of [`Access`] that authorize.

mod attributes;
mod buckets;
mod conditions;
mod content;
mod copy;
pub(crate) mod cors;
mod delete;
pub(crate) mod encryption;
mod form;
mod lifecycle;
mod list;
mod lock;
mod multipart;
mod notifications;
mod permissions;
mod read;
mod tags;
mod write;

pub(crate) use self::delete::DELETIONS_BYTES;
use hedgerow_http::Body;

use crate::access::acl::OWNERSHIP;
use crate::access::{Access, PUBLIC_ACCESS, Subject, needs_object};
use crate::body::{Payload, SETTING_BYTES_MAX};
use crate::error::{Error, Result};
use crate::gateway::Call;
use crate::response::{self, Response};
use crate::routes::Operation;
use crate::{unsupported, xml};

pub(crate) async fn serve(call: Call, body: Body) -> Result<Response> {
    match call.operation {
        Operation::ListBuckets => buckets::list(&call).await,
        Operation::CreateBucket => buckets::create(&call, Payload::new(&call, body)?).await,
        Operation::PostObject => form::post(call, body).await,
        _ => {
            let access = admit(&call).await?;
            dispatch(&access, Payload::new(&call, body)?).await
        }
    }
}

/// Finds the request's bucket, and refuses what can be refused without its object.
async fn admit(call: &Call) -> Result<Access<'_>> {
    let (request, action) = (&call.request, call.operation.action());
    let access = Access::to(call, &request.bucket, "x-amz-expected-bucket-owner").await?;
    // A list of keys to delete is authorized key by key, and a part with its upload.
    let is_later = call.operation == Operation::DeleteObjects || call.operation.continues_upload();
    if !needs_object(action) && !is_later {
        let tags = tags::of_header(request)?;
        let subject = Subject {
            tags: Some(&tags),
            ..Subject::of(request)?
        };
        access.check(action, subject)?;
    }
    unsupported::check(call.operation, request)?;
    Ok(access)
}

async fn dispatch(access: &Access<'_>, body: Payload) -> Result<Response> {
    use Operation as O;
    match access.call.operation {
        O::ListBuckets | O::CreateBucket | O::PostObject => unreachable!("served without a bucket"),
        O::HeadBucket => Ok(buckets::head(access)),
        O::DeleteBucket => buckets::delete(access).await,
        O::GetBucketLocation => Ok(buckets::location(access)),
        O::GetBucketVersioning => Ok(buckets::versioning(access)),
        O::PutBucketVersioning => buckets::put_versioning(access, setting(body).await?).await,
        O::ListObjects | O::ListObjectsV2 => list::objects(access).await,
        O::ListObjectVersions => list::versions(access).await,
        O::ListMultipartUploads => list::uploads(access).await,
        O::GetBucketAcl => permissions::bucket_acl(access),
        O::PutBucketAcl => permissions::put_bucket_acl(access, body).await,
        O::GetObjectAcl => permissions::object_acl(access).await,
        O::PutObjectAcl => permissions::put_object_acl(access, body).await,
        O::GetBucketPolicy => permissions::policy(access),
        O::PutBucketPolicy => permissions::put_policy(access, body).await,
        O::DeleteBucketPolicy => permissions::delete_policy(access).await,
        O::GetBucketPolicyStatus => permissions::policy_status(access),
        O::GetPublicAccessBlock => permissions::block(access),
        O::PutPublicAccessBlock => permissions::put_block(access, setting(body).await?).await,
        O::DeletePublicAccessBlock => remove(access, &[PUBLIC_ACCESS]).await,
        O::GetBucketOwnershipControls => permissions::ownership(access),
        O::PutBucketOwnershipControls => {
            permissions::put_ownership(access, setting(body).await?).await
        }
        O::DeleteBucketOwnershipControls => remove(access, &[OWNERSHIP]).await,
        O::GetBucketCors => cors::get(access),
        O::PutBucketCors => cors::put(access, setting(body).await?).await,
        O::DeleteBucketCors => remove(access, &[cors::CORS]).await,
        O::GetBucketEncryption => encryption::get(access),
        O::PutBucketEncryption => {
            encryption::put(access, &body.read(SETTING_BYTES_MAX).await?).await
        }
        O::DeleteBucketEncryption => encryption::delete(access).await,
        O::GetBucketLifecycle => lifecycle::get(access),
        O::PutBucketLifecycle => lifecycle::put(access, setting(body).await?).await,
        O::DeleteBucketLifecycle => lifecycle::delete(access).await,
        O::GetBucketNotification => notifications::get(access),
        O::PutBucketNotification => notifications::put(access, setting(body).await?).await,
        O::GetBucketTagging => tags::of_bucket(access),
        O::PutBucketTagging => tags::put_on_bucket(access, setting(body).await?).await,
        O::DeleteBucketTagging => remove(access, &[tags::TAGS]).await,
        O::GetObjectTagging => tags::of_object(access).await,
        O::PutObjectTagging => tags::put_on_object(access, setting(body).await?).await,
        O::DeleteObjectTagging => tags::delete_from_object(access).await,
        O::GetObjectLockConfiguration => lock::get(access),
        O::PutObjectLockConfiguration => lock::put(access, setting(body).await?).await,
        O::GetObjectRetention => lock::retention(access).await,
        O::PutObjectRetention => lock::put_retention(access, setting(body).await?).await,
        O::GetObjectLegalHold => lock::legal_hold(access).await,
        O::PutObjectLegalHold => lock::put_legal_hold(access, setting(body).await?).await,
        O::GetObject | O::HeadObject => read::object(access).await,
        O::GetObjectAttributes => read::attributes(access).await,
        O::PutObject => write::put(access, body).await,
        O::CopyObject => copy::object(access).await,
        O::DeleteObject => delete::one(access).await,
        O::DeleteObjects => delete::many(access, body).await,
        O::CreateMultipartUpload => multipart::create(access).await,
        O::UploadPart => multipart::put_part(access, body).await,
        O::UploadPartCopy => copy::part(access).await,
        O::CompleteMultipartUpload => multipart::complete(access, body).await,
        O::AbortMultipartUpload => multipart::abort(access).await,
        O::ListParts => multipart::parts(access).await,
    }
}

/// A small XML body.
async fn setting<T>(body: Payload) -> Result<T>
where
    T: for<'xml> s3s::xml::Deserialize<'xml> + s3s::xml::Serialize,
{
    xml::parse_whole(&body.read(SETTING_BYTES_MAX).await?)
}

/// One of the bucket's XML documents.
fn document(access: &Access<'_>, name: &str, missing: impl FnOnce() -> Error) -> Result<Response> {
    let document = access.config().documents.get(name).ok_or_else(missing)?;
    // Earlier releases stored a declaration in the public access block of a clone or a standby.
    let body = document.trim_start_matches(xml::DECLARATION);
    Ok(response::document(body))
}

async fn store(access: &Access<'_>, name: &str, document: String) -> Result<Response> {
    let stored = access.bucket.configure(|config| {
        config.documents.insert(name.into(), document.clone());
        Ok(())
    });
    stored.await.map(|()| response::ok())
}

async fn remove(access: &Access<'_>, names: &[&str]) -> Result<Response> {
    let removed = access.bucket.configure(|config| {
        config
            .documents
            .retain(|name, _| !names.contains(&name.as_str()));
        Ok(())
    });
    removed.await.map(|()| response::no_content())
}
