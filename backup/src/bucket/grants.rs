//! Gives a [`GrantRestorer`] what it must know of the cluster, and the rows of a restore.
//!
//! Invariant: a restore does not depend on the bucket that was backed up, which may be damaged.

use bytes::Bytes;
use hedgerow_admin::{AdminClient, AdminError, Disk, ErrorCode, Snapshot};
use hedgerow_env::TenantId;
use hedgerow_namespace::grants::{
    AccessRows, GrantRestorer, GrantSurvey, Identities, NOTIFICATION_RULES, OBJECT_ACLS,
    carried_grants,
};
use hedgerow_protocol::{FormerAccess, ObjectError};

use super::INVENTORY;
use super::records::{self, Record};
use crate::manifest::{Manifest, SourceDisk};
use crate::object::CHUNK_BYTES;
use crate::repository::{Marks, damage};
use crate::restore::Reader;
use crate::tree::Tree;
use crate::{BackupError, Result};

async fn is_foreign(client: &AdminClient, source: &SourceDisk) -> Result<bool> {
    Ok(client.with_retries(|| client.cluster_id()).await? != source.cluster)
}

/// `None` unless the backup is a bucket's.
pub(super) async fn restorer(
    client: &AdminClient,
    manifest: &Manifest,
    disk: &Disk,
    drops_grants: bool,
) -> Result<Option<GrantRestorer>> {
    if manifest.bucket.is_none() {
        return Ok(None);
    }
    let source = (
        manifest.disk.name.as_str(),
        is_foreign(client, &manifest.disk).await?,
    );
    let bucket = client
        .with_retries(|| client.find_bucket(&disk.name))
        .await?;
    let tenants = client.with_retries(|| client.list_tenants()).await?;
    let keys = client.with_retries(|| client.access_keys()).await?;
    let owner = (tenants.iter()).find(|one| Some(&one.name) == bucket.tenant.as_ref());
    let owner = TenantId(owner.map_or(0, |one| one.id));
    let tenants = tenants.into_iter().map(|one| (one.name, TenantId(one.id)));
    let known = Identities::new(tenants, keys.into_iter().map(|key| key.id));
    let mut restorer = GrantRestorer::new((&disk.name, owner), source, known);
    if drops_grants {
        restorer.drop_grants();
    }
    Ok(Some(restorer))
}

/// Refuses to restore a bucket with grants as `name` for another tenant. Reads only the inventory.
pub(crate) async fn check_private(reader: &Reader<'_>, name: &str) -> Result<()> {
    let (marks, source) = (Marks::new(), &reader.manifest.disk.name);
    let mut inventory = Tree {
        repository: reader.repository,
        marks: &marks,
        pages: reader.manifest.pages.clone(),
        index: None,
        leaf: None,
    };
    let (mut survey, mut offset) = (GrantSurvey::default(), INVENTORY.start);
    while INVENTORY.contains(&offset)
        && let Some(entry) = inventory.get(offset).await?
    {
        let malformed = || damage("inventory chunk", &entry, "is malformed");
        for record in records::decode(reader.chunk(&entry).await?).ok_or_else(malformed)? {
            if let Record::Row { key, value, .. } = record {
                survey.row(&key, &value).map_err(|_| malformed())?;
            }
        }
        offset += CHUNK_BYTES;
    }
    let rows = survey.access_rows().map_err(damaged)?;
    let mut found = carried_grants(rows.config());
    // Under another name the rules are dropped in any case.
    found.retain(|kind| *kind != NOTIFICATION_RULES || name == source);
    found.extend(survey.has_shared_object(&rows).then_some(OBJECT_ACLS));
    match found.is_empty() {
        true => Ok(()),
        false => Err(BackupError::invalid(FormerAccess::refusal_for_grants(
            source, &found,
        ))),
    }
}

pub(super) fn rewrite(
    restorer: &mut GrantRestorer,
    records: Vec<Record>,
) -> std::result::Result<Vec<Record>, ObjectError> {
    let mut rewritten = Vec::with_capacity(records.len());
    for mut record in records {
        if let Record::Row { key, value, .. } = &mut record {
            let Some(new) = restorer.row(key, std::mem::take(value))? else {
                continue;
            };
            *value = new;
        }
        rewritten.push(record);
    }
    Ok(rewritten)
}

/// The rows that decide who may use the new bucket.
pub(super) async fn last_rows(
    client: &AdminClient,
    source: &SourceDisk,
    restorer: GrantRestorer,
    warnings: &mut Vec<String>,
) -> Result<Vec<(Bytes, Bytes)>> {
    let present = match is_foreign(client, source).await? {
        true => Ok(None),
        false => present_access(client, source).await,
    };
    let finished = match present {
        Ok(present) => restorer.finish(present),
        Err(error) => {
            let name = &source.name;
            warnings.push(format!(
                "the new bucket grants nothing, because what {name} has revoked since the backup \
                 could not be read ({error}); set its grants, or restore again once {name} can be \
                 read or has been deleted"
            ));
            restorer.finish_closed()
        }
    };
    let (rows, notes) = finished.map_err(damaged)?;
    warnings.extend(notes);
    Ok(rows)
}

fn damaged(error: ObjectError) -> BackupError {
    BackupError::Damaged(format!("the bucket's configuration is {error}"))
}

/// `None` if the bucket that was backed up has been deleted. Only a snapshot's rows can be read.
async fn present_access(client: &AdminClient, source: &SourceDisk) -> Result<Option<AccessRows>> {
    match client
        .with_retries(|| client.find_bucket(&source.name))
        .await
    {
        Ok(bucket) if bucket.id == source.id => {}
        Ok(_)
        | Err(AdminError {
            code: ErrorCode::NotFound,
            ..
        }) => return Ok(None),
        Err(error) => return Err(error.into()),
    }
    let take = || client.create_temporary_snapshot(&source.name, "restore");
    let snapshot = client.with_retries(take).await?;
    let rows = access_rows(client, &snapshot).await;
    let _deleted_or_left_to_expire = client.delete_snapshot(&snapshot, false).await;
    rows.map(Some)
}

async fn access_rows(client: &AdminClient, snapshot: &Snapshot) -> Result<AccessRows> {
    let mut rows = Vec::new();
    for key in AccessRows::keys() {
        let page = client.read_bucket_rows(snapshot, 0, key.clone()).await?;
        rows.extend(page.rows.into_iter().find(|(found, _)| *found == key));
    }
    AccessRows::read(&rows).map_err(damaged)
}
