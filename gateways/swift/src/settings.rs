//! [`Settings`]: a container's metadata and ACLs, as a document of its bucket's configuration.

use hedgerow_namespace::Bucket;
pub(crate) use hedgerow_namespace::grants::ContainerSettings as Settings;

/// As they apply under the bucket's present owner.
pub(crate) fn settings_of(bucket: &Bucket) -> Settings {
    Settings::under(bucket.config(), bucket.entry().disk.record.tenant)
}
