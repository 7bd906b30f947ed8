//! Gets the keys of encrypted backups from a cluster.
//!
//! Invariant: no manifest of an encrypted disk is restored or built on before its MAC is checked.

use std::sync::Arc;

use hedgerow_admin::{AdminClient, AdminError, ErrorCode};
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{BackupKey, Encryption, LEVEL_SSE, WrappedBackupKey};

use crate::catalog::Item;
use crate::cipher::Cipher;
use crate::manifest::BUCKET_KEY_VERSION;
use crate::manifest::{Manifest, SourceDisk};
use crate::{BackupError, Progress, Repository, Result};

/// `None` for an unencrypted disk. Jobs on blocking threads share it.
pub(crate) type MaybeCipher = Option<Arc<Cipher>>;

const NOT_AUTHENTIC: &str = "its manifest was changed by somebody without its key";

/// The cipher of a new backup of `disk`: that of the newest of `items`, so that chunks are shared.
/// Gives a problem to each item that it has not signed.
pub(crate) async fn for_backup(
    client: &AdminClient,
    disk: &SourceDisk,
    items: &mut [Item],
    (is_full, encrypts): (bool, bool),
) -> Result<MaybeCipher> {
    let manifests = items.iter().flat_map(|item| &item.manifest);
    let manifests = manifests.filter(|known| known.encryption.is_some());
    // A flag that is forgotten once must not put plaintext beside encrypted backups.
    if disk.policy.encryption == Encryption::None && !encrypts && manifests.clone().next().is_none()
    {
        return Ok(None);
    }
    let newest = manifests.max_by_key(|known| (known.snapshot.id, known.written_ms));
    let earlier = newest.and_then(Manifest::wrapped_key);
    let has_earlier = earlier.is_some();
    let (key, wrapped) = match client.wrap_backup_key(&disk.name, earlier).await {
        Err(error) if has_earlier && error.code == ErrorCode::Invalid && is_full => {
            client.wrap_backup_key(&disk.name, None).await?
        }
        Err(error) if has_earlier && error.code == ErrorCode::Invalid => {
            return Err(BackupError::invalid(format!(
                "the key of the earlier backups of {} cannot be used: {error}. A backup with --full \
                 begins with a new key",
                disk.name
            )));
        }
        result => result?,
    };
    let cipher = Cipher::new(&key, wrapped);
    for item in items {
        if (item.manifest.as_ref()).is_some_and(|known| !cipher.has_signed(known)) {
            item.problem = Some(NOT_AUTHENTIC.into());
        }
    }
    Ok(Some(Arc::new(cipher)))
}

async fn unwrap(client: &AdminClient, id: &str, wrapped: &WrappedBackupKey) -> Result<BackupKey> {
    let named = |error: AdminError| {
        let master = &wrapped.master;
        let text = format!("{id} needs the master key {master:?}: {}", error.message);
        AdminError::new(error.code, text)
    };
    Ok((client.open_backup_key(id, wrapped.clone()).await).map_err(named)?)
}

/// Refuses a cluster in which some node could serve the backup's objects as ciphertext.
pub(crate) async fn check_level(client: &AdminClient, manifest: &Manifest) -> Result<()> {
    if manifest.version >= BUCKET_KEY_VERSION
        && client.feature_levels().await?.feature_level < LEVEL_SSE
    {
        let text = format!(
            "{} has encrypted objects, which need feature level {LEVEL_SSE}",
            manifest.id
        );
        return Err(AdminError::new(ErrorCode::NeedsUpgrade, text).into());
    }
    Ok(())
}

/// The cipher of `manifest`, which is authentic. The cluster can also unwrap its bucket's key.
pub(crate) async fn of_backup(client: &AdminClient, manifest: &Manifest) -> Result<MaybeCipher> {
    let id = &manifest.id;
    if let Some(wrapped) = manifest.wrapped_bucket_key() {
        unwrap(client, id, &wrapped).await?;
    }
    let Some(wrapped) = manifest.wrapped_key() else {
        return Ok(None);
    };
    let cipher = Cipher::new(&unwrap(client, id, &wrapped).await?, wrapped);
    match cipher.has_signed(manifest) {
        true => Ok(Some(Arc::new(cipher))),
        false => Err(BackupError::Damaged(format!(
            "{id} is damaged: {NOT_AUTHENTIC}"
        ))),
    }
}

impl Repository {
    /// Checks that the cluster of `client` has the master key of one encrypted backup, or of all, and
    /// that their manifests are authentic. [`Repository::verify`] checks the rest.
    ///
    /// # Errors
    /// The first backup for which that does not hold; or the cluster or the store fails.
    pub async fn verify_keys(
        &self,
        client: &AdminClient,
        id: Option<&str>,
        progress: &Progress,
    ) -> Result<()> {
        self.verify_keys_boxed(client, id, progress).await
    }

    #[inline(never)]
    fn verify_keys_boxed<'a>(
        &'a self,
        client: &'a AdminClient,
        id: Option<&'a str>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.require().await?;
            let items = match id {
                Some(id) => vec![self.finished(id).await?],
                None => self.catalog(None).await?,
            };
            for manifest in items.iter().filter_map(Item::good) {
                progress.doing(format!("checking the key of {}", manifest.id));
                progress.check()?;
                of_backup(client, manifest).await?;
            }
            Ok(())
        })
    }
}
