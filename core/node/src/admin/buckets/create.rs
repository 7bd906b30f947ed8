//! Creates a bucket: a disk with the option that says so.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BucketEntry, BucketRef, BucketShape, CONTAINER_NAME_BYTES_MAX,
    Extensions, NewBucket, PARTITIONS_DEFAULT, PARTITIONS_MAX, TAG_STAMP_BASE, check_bucket_name,
};

use super::Buckets;
use crate::admin::disks::{check_chosen_name, check_no_access_rules};
use crate::control::AdminError;

/// The least block size of a bucket unless its creator chooses. No initiator needs 512 bytes here,
/// and smaller blocks cost more digests.
const BLOCK_BYTES_DEFAULT: u32 = 4096;

fn check(new: &NewBucket) -> Result<(), String> {
    match new.container {
        Some(_) => check_bucket_name(&new.name)?,
        None => check_chosen_name(&new.name)?,
    }
    let partitions = u32::from(new.partitions.unwrap_or(PARTITIONS_DEFAULT));
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Err(format!(
            "partitions {partitions}: use 1 to {PARTITIONS_MAX}"
        ));
    }
    let container = new.container.as_ref();
    if container.is_some_and(|name| name.len() > CONTAINER_NAME_BYTES_MAX) {
        let most = CONTAINER_NAME_BYTES_MAX;
        return Err(format!("a container's name has at most {most} bytes"));
    }
    Ok(())
}

impl Buckets {
    /// With a `stamp_base` the bucket awaits a restore.
    pub(super) async fn create_bucket(
        &self,
        owner: Option<TenantId>,
        new: NewBucket,
        stamp_base: Option<u64>,
    ) -> Result<BucketEntry, AdminError> {
        check(&new).map_err(AdminError::invalid)?;
        let settings = &new.settings;
        check_no_access_rules(&new.name, settings)?;
        let planned =
            self.disks
                .plan_disk(owner, new.nonce, new.name, BUCKET_ADDRESS_BYTES, settings);
        let (mut disk, tenancy, _) = planned.await?;
        if settings.policy.block_size.is_none() {
            disk.policy.block_size = disk.policy.block_size.max(BLOCK_BYTES_DEFAULT);
        }
        let mut extensions = Extensions::default();
        if let Some(base) = stamp_base {
            extensions.set(TAG_STAMP_BASE, base.to_le_bytes().to_vec());
        }
        disk.options.set_bucket(&BucketShape {
            partitions: new.partitions.unwrap_or(PARTITIONS_DEFAULT),
            created: self.env.wall(),
            container: new.container,
            extensions,
        });
        let record = self
            .disks
            .commit_new_disk(disk, tenancy, AdminError::invalid)
            .await?;
        let created = BucketRef {
            name: record.name,
            disk: record.disk,
        };
        // The creation is committed, so this must not pass for a refusal.
        (self.lookup.bucket_seen(owner, &created).await).map_err(|error| {
            let (name, cause) = (&created.name, error.text());
            AdminError::Unknown(format!(
                "bucket {name} was created, and could not be read back: {cause}"
            ))
        })
    }
}
