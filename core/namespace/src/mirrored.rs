//! Which rows of a mirrored share or bucket travel, and in what form. Pure;
//! docs/protocol/mirroring.md gives the reasons.
//!
//! Invariant: no grant travels. Both clusters apply [`portable`], so neither relies on the other.
//! Does not: wrap or unwrap a bucket's key.

use bytes::Bytes;
use hedgerow_protocol::{
    Attributes, BUCKET_CONFIG_BYTES_MAX, BucketConfig, Envelope, MemberKind, ObjectError,
    RESTORED_ROW, Versioning, encode,
};
use hedgerow_proxy::RowCipher;

use crate::files::format::keys::Key;
use crate::format::keys::Table;
use crate::format::records::{Newest, UploadRecord, Version, read};
use crate::format::revocations::ACL;
use crate::format::sealing::is_sealed;
use crate::grants::mirror;
use crate::sse;

/// The key of a bucket's configuration, in partition 0.
pub const CONFIG_ROW: &[u8] = &[Table::Config as u8];

/// Whether the row is a bucket's configuration, which is merged and never deleted.
#[must_use]
pub fn is_config(kind: MemberKind, key: &[u8]) -> bool {
    matches!(kind, MemberKind::Bucket(_)) && key == CONFIG_ROW
}

/// Whether each cluster keeps a row of its own under `key`.
#[must_use]
pub fn is_local(kind: MemberKind, key: &[u8]) -> bool {
    if kind == MemberKind::Share {
        return key.starts_with(Key::REPLIES) || key.starts_with(Key::RECORDS);
    }
    let tables = [Table::Revocations, Table::RevocationsSeen, Table::Lock];
    key == RESTORED_ROW || (key.len() == 1 && tables.iter().any(|table| table.holds(key)))
}

/// The unsealed `value` of a row as it travels.
///
/// # Errors
/// [`ObjectError::Damaged`]; [`ObjectError::Invalid`] for a configuration with object lock.
pub fn portable(kind: MemberKind, key: &[u8], value: Bytes) -> Result<Bytes, ObjectError> {
    if kind == MemberKind::Share {
        Ok(value)
    } else if Table::Version.holds(key) {
        without_acl(value, |row: &mut Version| &mut row.attributes)
    } else if Table::Current.holds(key) || Table::Deleted.holds(key) {
        without_acl(value, |row: &mut Newest| &mut row.version.attributes)
    } else if Table::Upload.holds(key) {
        without_acl(value, |row: &mut UploadRecord| &mut row.attributes)
    } else if is_config(kind, key) {
        let config: BucketConfig = read(&value)?;
        if config.has_object_lock() {
            let text = "a bucket with object lock cannot be mirrored";
            return Err(ObjectError::Invalid(text.into()));
        }
        Ok(encode(&mirror::without_grants(&config)))
    } else {
        Ok(value)
    }
}

fn without_acl<T: Envelope>(
    value: Bytes,
    attributes: fn(&mut T) -> &mut Attributes,
) -> Result<Bytes, ObjectError> {
    let mut row: T = read(&value)?;
    let removed = attributes(&mut row).notes.remove(ACL);
    Ok(removed.map_or(value, |_| encode(&row)))
}

/// What a shard stores for `value`.
#[must_use]
pub fn sealed(kind: MemberKind, cipher: &RowCipher, key: &[u8], value: Bytes) -> Bytes {
    match kind == MemberKind::Share || is_sealed(key) {
        true => cipher.seal(key, value),
        false => value,
    }
}

/// The configuration of a secondary that has `present`, after it has `received` the primary's;
/// `None` if it stays as it is.
///
/// # Errors
/// [`ObjectError::Damaged`]; [`ObjectError::Invalid`] if it would be too large.
pub fn merged_config(
    present: Option<&[u8]>,
    received: &[u8],
) -> Result<Option<Bytes>, ObjectError> {
    let present = present
        .map(read::<BucketConfig>)
        .transpose()?
        .unwrap_or_default();
    let mut config = mirror::merged(&present, &read::<BucketConfig>(received)?);
    // A revert skips this row, and may bring back versions and objects that need these two.
    if config.versioning == Versioning::Off && present.versioning != Versioning::Off {
        config.versioning = Versioning::Suspended;
    }
    if let (None, Some(key)) = (sse::stored_key(&config), sse::stored_key(&present)) {
        config.documents.insert(sse::KEY.into(), key.into());
    }
    if sse::stored_key(&config).is_some() {
        config.documents.remove(sse::KEY_MISSING);
    } else if sse::is_key_missing(&present) {
        (config.documents).insert(sse::KEY_MISSING.into(), String::new());
    }
    config.revision = present.revision;
    if config == present {
        return Ok(None);
    }
    // Gateways cache by revision, and the peer's may be one that this bucket has had.
    config.revision += 1;
    let value = encode(&config);
    if value.len() > BUCKET_CONFIG_BYTES_MAX {
        return Err(ObjectError::Invalid(format!(
            "the configurations of the bucket in both clusters exceed {BUCKET_CONFIG_BYTES_MAX} \
             bytes together: shorten the primary's policy or lifecycle rules"
        )));
    }
    Ok(Some(value))
}

/// The part of a [`portable`] row that is equal in both clusters; `None` if there is none.
#[must_use]
pub fn comparable(kind: MemberKind, key: &[u8], value: Bytes) -> Option<Bytes> {
    if is_config(kind, key)
        && let Ok(config) = read::<BucketConfig>(&value)
    {
        let mut config = mirror::without_access(&config);
        config.revision = 0;
        config.documents.remove(sse::KEY);
        config.documents.remove(sse::KEY_MISSING);
        if config.versioning == Versioning::Suspended {
            config.versioning = Versioning::Off;
        }
        return Some(encode(&config));
    }
    (!is_local(kind, key)).then_some(value)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use hedgerow_protocol::{LOCK_DOCUMENT, Stamp};

    use super::*;

    const BUCKET: MemberKind = MemberKind::Bucket(1);

    fn config(revision: u64, versioning: Versioning, documents: &[&str]) -> Bytes {
        let documents = documents
            .iter()
            .map(|name| ((*name).to_owned(), "x".to_owned()));
        encode(&BucketConfig {
            revision,
            versioning,
            documents: documents.collect(),
            ..BucketConfig::default()
        })
    }

    #[test]
    fn acls_and_the_rows_of_one_cluster_do_not_travel() {
        let local = |kind| {
            let tables = (b'a'..=b'z').filter(|table| is_local(kind, &[*table]));
            String::from_iter(tables.map(char::from))
        };
        assert_eq!([local(BUCKET), local(MemberKind::Share)], ["eikl", "gr"]);
        let mut version = Version::marker(Stamp(1, 1), true, WallTime(0));
        (version.attributes.notes).insert("sse".into(), "- s3".into());
        let private = encode(&version);
        (version.attributes.notes).insert(ACL.into(), "public".into());
        assert_eq!(portable(BUCKET, b"vkey", encode(&version)), Ok(private));
        assert!(portable(BUCKET, b"vkey", Bytes::new()).is_err());
        let locked = config(1, Versioning::Enabled, &[LOCK_DOCUMENT]);
        assert!(portable(BUCKET, CONFIG_ROW, locked).is_err());
    }

    #[test]
    fn a_merged_configuration_has_a_new_revision_and_still_fits_older_rows() {
        let present = config(7, Versioning::Enabled, &[sse::KEY, ACL, "s3.lifecycle"]);
        let received = config(7, Versioning::Off, &["s3.tags"]);
        let merged = merged_config(Some(&present[..]), &received)
            .unwrap()
            .unwrap();
        assert_eq!(
            merged,
            config(8, Versioning::Suspended, &[sse::KEY, ACL, "s3.tags"])
        );
        assert_eq!(merged_config(Some(&merged[..]), &received), Ok(None));
        let [present, received, merged] =
            [present, received, merged].map(|value| comparable(BUCKET, CONFIG_ROW, value));
        assert_eq!(merged, received);
        assert_ne!(present, received);
    }
}
