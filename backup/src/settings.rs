//! The settings of a disk in its backups, and those that a restore gives the copy.
//!
//! Invariant: the table of settings decides what a restore keeps, and it names the others.
//! Does not: decide who may use the copy (`access` does).

use hedgerow_admin::{AdminClient, DiskDetails, DiskSettings, DiskSpec, HasPolicy as _, Tenant};
use hedgerow_protocol::SettingOperation;

use crate::manifest::{Manifest, SourceDisk};

/// The settings to record. A schedule that cannot be looked up does not stop the backup.
pub(crate) async fn settings_of(client: &AdminClient, disk: &DiskDetails) -> DiskSettings {
    let scheduled = client.scheduled_backups(Some(&disk.disk.name)).await;
    let has_own = scheduled.is_ok_and(|all| all.iter().any(|it| it.class.is_none()));
    // The manual's script finds the size by its key, so a manifest must have that only once.
    let settings = DiskSettings::from(disk).without("size_bytes");
    settings.with_backup_schedule(has_own)
}

/// `spec`, with what it leaves open taken from the backup. A class comes before the backup, except
/// for the block size, on which partition tables and file systems depend, and for encryption, which
/// only `spec` itself turns off.
pub(crate) fn completed(mut spec: DiskSpec, manifest: &Manifest) -> DiskSpec {
    let kept = manifest.disk.settings().kept_by(SettingOperation::Restore);
    let mut policy = kept.policy();
    spec.size_bytes = manifest.disk_bytes();
    spec.block_size = spec.block_size.or(policy.block_size);
    spec.encryption = spec.encryption.or(policy.encryption);
    // A codec would turn compression on, and a delay needs a scheme.
    let compresses = spec.compression.or(policy.compression) == Some(true);
    policy.codec = policy.codec.filter(|_| compresses);
    let is_coded = (spec.erasure.or(policy.erasure)).is_some_and(|setting| setting.0.is_some());
    policy.erasure_after_seconds = policy.erasure_after_seconds.filter(|_| is_coded);
    if spec.class.is_none() {
        spec = spec.or(policy);
    }
    spec.clustered |= kept.get("clustered").unwrap_or(false);
    spec.csv |= kept.get("csv").unwrap_or(false);
    let threshold = kept.get("space_threshold_percent");
    spec.space_threshold_percent = spec.space_threshold_percent.or(threshold);
    if spec.description.is_empty() {
        spec.description = kept.get("description").unwrap_or_default();
    }
    spec
}

/// Gives `spec` the original's class if its tenant is confined to that, since such a tenant cannot ask
/// for the original's policy.
pub(crate) async fn keep_confined_class(
    client: &AdminClient,
    spec: &mut DiskSpec,
    manifest: &Manifest,
) -> crate::Result<()> {
    let original: Option<String> = manifest.disk.settings().get("class");
    if let (None, Some(class), Some(tenant)) = (&spec.class, original, &spec.tenant) {
        let tenants = client.list_tenants().await?;
        let allows = |it: &Tenant| it.name == *tenant && it.classes.contains(&class);
        spec.class = tenants.iter().any(allows).then_some(class);
    }
    Ok(())
}

fn was_rdm(original: &SourceDisk) -> bool {
    original.settings.get("rdm").unwrap_or(false)
}

/// Keeps raw device mapping if `spec`, which has its access rules by now, names initiators.
pub(crate) fn keep_rdm(spec: &mut DiskSpec, manifest: &Manifest) {
    let mut names = spec.access.initiators.iter().flatten();
    spec.rdm |= was_rdm(&manifest.disk) && names.any(|name| !name.eq_ignore_ascii_case("any"));
}

/// Names the settings of `original` that the `restored` disk does not have.
pub(crate) fn warnings(original: &SourceDisk, restored: &DiskDetails) -> Vec<String> {
    let (values, name) = (original.settings(), &restored.disk.name);
    let copy = (name.as_str(), &DiskSettings::from(restored));
    let mut warnings =
        Vec::from_iter(values.warning(SettingOperation::Restore, "the original", copy));
    if was_rdm(original) && !restored.rdm {
        warnings.push(format!(
            "{name} has no initiator names, so it is not for raw device mapping"
        ));
    }
    warnings
}
