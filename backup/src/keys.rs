//! Gets the keys of encrypted backups from a cluster.
//!
//! Invariant: no manifest of an encrypted disk is restored or built on before its MAC is checked.

use std::sync::Arc;

use hedgerow_admin::{AdminClient, AdminError, ErrorCode};
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{Encryption, RefusalKind};

use crate::catalog::Item;
use crate::cipher::{Cipher, key_with_proof};
use crate::manifest::{Manifest, SourceDisk};
use crate::{BackupError, Progress, Repository, Result};

/// `None` for an unencrypted disk. Jobs on blocking threads share it.
pub(crate) type MaybeCipher = Option<Arc<Cipher>>;

const NOT_AUTHENTIC: &str = "its manifest was changed by somebody without its key";
/// After so many forged manifests, each a call to the key service, a backup begins with a new key.
const EARLIER_TRIED_MAX: usize = 8;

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
    let mut earlier = Vec::from_iter(manifests);
    earlier.sort_by_key(|known| std::cmp::Reverse((known.snapshot.id, known.written_ms)));
    let cipher = match of_earlier(client, &disk.name, &earlier).await {
        Ok(cipher) => cipher,
        Err(error) if error.code == ErrorCode::Invalid && is_full => None,
        Err(error) if error.code == ErrorCode::Invalid => {
            return Err(BackupError::invalid(format!(
                "the key of the earlier backups of {} cannot be used: {error}. A full backup \
                 begins with a new key (CLI: --full) (REST: full)",
                disk.name
            )));
        }
        Err(error) => return Err(error.into()),
    };
    let cipher = match cipher {
        Some(cipher) => cipher,
        None => {
            let (key, wrapped) = client.wrap_backup_key(&disk.name, None).await?;
            Cipher::new(&key, wrapped)
        }
    };
    for item in items {
        if (item.manifest.as_ref()).is_some_and(|known| !cipher.has_signed(known)) {
            item.problem = Some(NOT_AUTHENTIC.into());
        }
    }
    Ok(Some(Arc::new(cipher)))
}

/// The cipher of the first of `earlier` that its own key has signed. A forged manifest may carry the
/// key of a metadata backup, and a disk backup under that key would open it to operators.
async fn of_earlier(
    client: &AdminClient,
    disk: &str,
    earlier: &[&Manifest],
) -> std::result::Result<Option<Cipher>, AdminError> {
    for manifest in earlier.iter().take(EARLIER_TRIED_MAX) {
        let Some(proven) = key_with_proof(manifest) else {
            continue;
        };
        match client.open_disk_backup_key(disk, proven, true).await {
            Ok((key, wrapped)) => {
                let cipher = Cipher::new(&key, wrapped);
                if cipher.has_signed(manifest) {
                    return Ok(Some(cipher));
                }
            }
            Err(error) if is_not_authentic(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn is_not_authentic(error: &AdminError) -> bool {
    error.case == Some(RefusalKind::NOT_AUTHENTIC)
}

/// Names the master key that the backup `id` needs in `error`.
fn needs_key(id: &str, master: &str, error: &AdminError) -> BackupError {
    let text = format!("{id} needs the master key {master:?}: {}", error.message);
    AdminError::new(error.code, text).into()
}

/// The cipher of `manifest`, which is authentic. The cluster can also unwrap its bucket's key.
pub(crate) async fn of_backup(client: &AdminClient, manifest: &Manifest) -> Result<MaybeCipher> {
    let id = &manifest.id;
    if let Some(wrapped) = manifest.wrapped_bucket_key() {
        let checked = client.check_backup_key(id, wrapped.clone()).await;
        checked.map_err(|error| needs_key(id, &wrapped.master, &error))?;
    }
    of_chunks(client, manifest).await
}

/// The cipher of `manifest`, which is authentic.
pub(crate) async fn of_chunks(client: &AdminClient, manifest: &Manifest) -> Result<MaybeCipher> {
    let (id, Some(proven)) = (&manifest.id, key_with_proof(manifest)) else {
        return Ok(None);
    };
    let master = proven.0.master.clone();
    let cipher = match client.open_disk_backup_key(id, proven, false).await {
        Ok((key, wrapped)) => Some(Cipher::new(&key, wrapped)),
        Err(error) if is_not_authentic(&error) => None,
        Err(error) => return Err(needs_key(id, &master, &error)),
    };
    match cipher.filter(|cipher| cipher.has_signed(manifest)) {
        Some(cipher) => Ok(Some(Arc::new(cipher))),
        None => Err(BackupError::Damaged(format!(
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
