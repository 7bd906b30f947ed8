//! Lists, publishes and deletes objects for the REST API, so that roles and the audit log apply.
//!
//! Does not: carry bodies of more than one piece. Those go through a stage of the node's object store.

use bytes::Bytes;
use hedgerow_env::TenantId;
use hedgerow_protocol::{
    BucketEntry, BucketRef, BucketReply, DeleteObject, EventOrigin, LISTED_MAX, ListRange,
    OBJECT_KEY_BYTES_MAX, ObjectAction, ObjectChange, ObjectReply, Principal, PutObject,
    RefusalKind,
};

use super::Buckets;
use crate::admin::holders::unexpected_object_reply;
use crate::control::AdminError;

impl Buckets {
    /// The bucket, if this node may carry its objects' bytes.
    pub(super) async fn bucket_for_contents(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<BucketEntry, AdminError> {
        let entry = self.lookup.bucket_named(owner, name).await?;
        self.holders.proxy_for_contents(&entry.disk.record)?;
        Ok(entry)
    }

    pub(super) async fn list_objects(
        &self,
        owner: Option<TenantId>,
        name: &str,
        range: ListRange,
        versions: bool,
    ) -> Result<BucketReply, AdminError> {
        if !(1..=LISTED_MAX).contains(&range.limit) {
            let text = format!("limit {}: use 1 to {LISTED_MAX}", range.limit);
            return Err(AdminError::invalid(text));
        }
        let texts = [&range.prefix, &range.delimiter, &range.after];
        if texts.iter().any(|text| text.len() > OBJECT_KEY_BYTES_MAX) {
            return Err(AdminError::invalid(format!(
                "a prefix, a delimiter and the key that a page follows have at most \
                 {OBJECT_KEY_BYTES_MAX} bytes"
            )));
        }
        let entry = self.lookup.bucket_named(owner, name).await?;
        let action = ObjectAction::List { range, versions };
        match self
            .holders
            .serve_object(&entry, action, Bytes::new())
            .await?
        {
            ObjectReply::Objects(listing) => Ok(BucketReply::Objects(listing)),
            _ => Err(unexpected_object_reply()),
        }
    }

    pub(super) async fn put_object(
        &self,
        caller: &Principal,
        bucket: &BucketRef,
        object: Box<PutObject>,
        data: Bytes,
    ) -> Result<BucketReply, AdminError> {
        let entry = self.lookup.bucket_seen(caller.tenant(), bucket).await?;
        self.holders.proxy_for_contents(&entry.disk.record)?;
        let action = attributed(ObjectChange::Put(object), caller);
        match self.holders.serve_object(&entry, action, data).await? {
            ObjectReply::Head(head) => Ok(BucketReply::Object(head)),
            _ => Err(unexpected_object_reply()),
        }
    }

    pub(super) async fn delete_object(
        &self,
        caller: &Principal,
        bucket: &BucketRef,
        key: String,
    ) -> Result<BucketReply, AdminError> {
        let entry = self.lookup.bucket_seen(caller.tenant(), bucket).await?;
        // With versioning, deleting a mistyped key would leave a delete marker.
        let (version, missing) = (Default::default(), format!("there is no object {key:?}"));
        let head = ObjectAction::Head {
            key: key.clone(),
            version,
        };
        match self.holders.serve_object(&entry, head, Bytes::new()).await {
            Err(AdminError::Refused(RefusalKind::NOT_FOUND, _)) => {
                return Err(AdminError::Refused(RefusalKind::NOT_FOUND, missing));
            }
            found => found?,
        };
        let change = ObjectChange::Delete(Box::new(DeleteObject {
            key,
            ..DeleteObject::default()
        }));
        self.holders
            .serve_object(&entry, attributed(change, caller), Bytes::new())
            .await?;
        Ok(BucketReply::Done)
    }
}

/// Has the change's events name the caller.
fn attributed(change: ObjectChange, caller: &Principal) -> ObjectAction {
    let origin = Box::new(origin_of(caller));
    ObjectAction::Attributed { change, origin }
}

pub(super) fn origin_of(caller: &Principal) -> EventOrigin {
    let mut origin = EventOrigin::default();
    let source = caller.source.parse::<std::net::SocketAddr>();
    origin.address = source.map_or_else(|_| caller.source.clone(), |it| it.ip().to_string());
    origin.principal.clone_from(&caller.name);
    origin
}
