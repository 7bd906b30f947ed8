//! [`DISK_SETTINGS`]: the table of all settings of disks, shares and buckets.
//!
//! `docs/operations/disk-settings.md` is generated from it. `CONTRIBUTING.md` says how to add a row.

use super::Fate::{Dropped, FromPeer, FromSnapshot, Given, Kept, Narrowed, OnRequest, Refused};
use super::SettingKinds::{All, Buckets, Disks, DisksAndShares, Shares};
use super::Stored::{BucketConfiguration, Field, Options, Policy, Record, Row, Tenancy};
use super::{DiskSetting, OptionField};
use crate::{Codec, LEVEL_COMPRESSED_GRAINS, TAG_CODEC, TAG_CODEC_EDIT};

const CODEC: OptionField = OptionField {
    tag: TAG_CODEC,
    edit_tag: TAG_CODEC_EDIT,
    level: LEVEL_COMPRESSED_GRAINS,
    default: &[Codec::Snappy as u8],
    text: |value| match value {
        [number] => Codec::from_number(*number).map(|codec| codec.name().into()),
        _ => None,
    },
};

/// Makes the rows. Only `default` and `note` may be left out.
macro_rules! settings {
    ($(
        $key:literal, shown: $shown:literal, $(default: $default:literal,)?
        usage: $usage:literal, kinds: $kinds:ident,
        stored: $stored:expr, can_change: $can_change:literal,
        clone: $clone:ident, revert: $revert:ident, restore: $restore:ident,
        mirror: $mirror:ident, rename: $rename:ident, tenant: $tenant:ident
        $(, note: $note:literal)?;
    )+) => {&[$(
        DiskSetting {
            key: $key,
            shown: $shown,
            usage: $usage,
            default: concat!($($default)?),
            kinds: $kinds,
            stored: $stored,
            can_change: $can_change,
            fates: [$clone, $revert, $restore, $mirror, $rename, $tenant],
            note: concat!($($note)?),
        }
    ),+]};
}

/// Every setting of a disk, share or bucket.
pub const DISK_SETTINGS: &[DiskSetting] = settings! {
    "type", shown: "kind", default: r#""block""#,
    usage: "--type nfs", kinds: DisksAndShares, stored: Options, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept;

    "size_bytes", shown: "size_bytes",
    usage: "", kinds: DisksAndShares, stored: Record, can_change: true,
    clone: FromSnapshot, revert: FromSnapshot, restore: FromSnapshot, mirror: Kept,
    rename: Kept, tenant: Kept,
    note: "`disk resize` changes it.";

    "description", shown: "description",
    usage: "--description mail", kinds: All, stored: Record, can_change: true,
    clone: Dropped, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept;

    "tenant", shown: "tenant",
    usage: "--tenant acme", kinds: All, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Given,
    note: "A restore into another cluster demands a choice.";

    "class", shown: "class",
    usage: "--class bronze", kinds: All, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Dropped, mirror: FromPeer, rename: Kept, tenant: Kept,
    note: "Only its name is dropped: a restored disk has the original's policy.";

    "protected", shown: "protected",
    usage: "--protect", kinds: All, stored: Options, can_change: true,
    clone: Dropped, revert: Refused, restore: Dropped, mirror: Kept,
    rename: Refused, tenant: Kept;

    "read_only", shown: "read_only",
    usage: "--read-only", kinds: All, stored: Options, can_change: false,
    clone: Dropped, revert: Refused, restore: Dropped, mirror: Refused, rename: Kept, tenant: Kept,
    note: "Only a clone can be read-only.";

    "replication_factor", shown: "policy.replication_factor",
    usage: "--replication-factor 2", kinds: All, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "placement", shown: "policy.placement", default: r#""agnostic""#,
    usage: "--placement rack-aware", kinds: All, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "residence", shown: "policy.residence", default: r#""hdd""#,
    usage: "--residence flash", kinds: All, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "data_centres", shown: "data_centres",
    usage: "--data-centres dc-1", kinds: All, stored: Options, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: Kept,
    note: "A clone with another placement rule drops them. A restore into another cluster \
           demands a choice.";

    "compression", shown: "policy.compression",
    usage: "--compression", kinds: All, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "codec", shown: "codec", default: r#""snappy""#,
    usage: "--codec zstd", kinds: All, stored: Field(CODEC), can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "client_cache", shown: "policy.client_cache",
    usage: "--client-cache", kinds: All, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "erasure", shown: "erasure",
    usage: "--erasure 2+1", kinds: All, stored: Options, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "erasure_after_seconds", shown: "erasure_after_seconds",
    usage: "--erasure-after 2h", kinds: All, stored: Options, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept;

    "block_size", shown: "policy.block_size",
    usage: "--block-size 65536", kinds: All, stored: Policy, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept;

    "deduplication", shown: "policy.deduplication",
    usage: "--deduplication", kinds: All, stored: Policy, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Refused,
    note: "A new tenant is refused only while another disk may share its data. The standby of a \
           bucket with blocks of 512 bytes keeps it.";

    "encryption", shown: "policy.encryption", default: r#""none""#,
    usage: "--cipher aes-256-gcm", kinds: All, stored: Policy, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: FromPeer, rename: Kept, tenant: Kept,
    note: "The standby of an encrypted disk is always encrypted.";

    "clustered", shown: "policy.clustered",
    usage: "--clustered", kinds: Disks, stored: Policy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept,
    note: "It can only be turned on, and not while the disk is mirrored.";

    "csv", shown: "csv",
    usage: "--csv", kinds: Disks, stored: Tenancy, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept;

    "rdm", shown: "rdm",
    usage: "--rdm", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: Kept,
    note: "It needs initiator names, so a restore without any drops it.";

    "space_threshold_percent", shown: "space_threshold_percent",
    usage: "--space-threshold 80", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Kept, tenant: Kept;

    "access.initiators", shown: "access.initiators",
    usage: "--allow-initiator iqn.2026-01.org.example:vm1", kinds: Disks,
    stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.ip_ranges", shown: "access.ip_ranges",
    usage: "--allow-ip 10.0.0.0/24", kinds: DisksAndShares, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.chap", shown: "access.chap_user",
    usage: "--chap-user vm1", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Narrowed, mirror: Dropped, rename: Kept, tenant: OnRequest,
    note: "A backup has no secret, so nobody can log in to a restored disk until it \
           gets one.";

    "access.mutual_chap", shown: "access.mutual_chap_user",
    usage: "--mutual-chap-user storage", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.require_tls", shown: "access.require_tls",
    usage: "--require-tls", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.hosts", shown: "access.hosts",
    usage: "--allow-host kvm-1", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.nvme_secret", shown: "access.has_nvme_secret",
    usage: "--nvme-secret-file host.key", kinds: Disks, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Narrowed, mirror: Dropped, rename: Kept, tenant: OnRequest,
    note: "As with CHAP, a restored disk needs a new secret.";

    "access.nvme_controller_secret", shown: "access.has_nvme_controller_secret",
    usage: "--nvme-controller-secret-file controller.key", kinds: Disks,
    stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "access.exports", shown: "access.exports",
    usage: "--export 10.0.0.0/24,ro", kinds: Shares, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Kept, mirror: Dropped, rename: Kept, tenant: OnRequest;

    "qos.max_iops", shown: "qos.max_iops",
    usage: "--max-iops 5000", kinds: All, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Dropped, mirror: FromPeer, rename: Kept, tenant: Kept;

    "qos.max_bytes_per_second", shown: "qos.max_bytes_per_second",
    usage: "--max-bandwidth 100MiB/s", kinds: All, stored: Tenancy, can_change: true,
    clone: Kept, revert: Kept, restore: Dropped, mirror: FromPeer, rename: Kept, tenant: Kept;

    "schedule.every_seconds", shown: "schedule.every_seconds",
    usage: "--snapshot-every 1h", kinds: All, stored: Row, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: Kept;

    "schedule.keep_seconds", shown: "schedule.keep_seconds",
    usage: "--snapshot-keep 7d", kinds: All, stored: Row, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: Kept;

    "schedule.keep_tiers", shown: "schedule.keep_tiers",
    usage: "--keep-daily 7", kinds: All, stored: Row, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: Kept;

    "backup_schedule", shown: "",
    usage: "", kinds: All, stored: Row, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Dropped, rename: Kept, tenant: Kept,
    note: "`backup schedule set` sets it. A class's schedule follows the class.";

    "partitions", shown: "bucket.partitions",
    usage: "--partitions 4", kinds: Buckets, stored: Options, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Refused, tenant: Kept;

    "location", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: false,
    clone: Kept, revert: Kept, restore: Kept, mirror: Kept, rename: Refused, tenant: Kept,
    note: "The region that an S3 client named when it created the bucket.";

    "quota_bytes", shown: "bucket.quota_bytes",
    usage: "--quota 1GiB", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Kept, rename: Refused, tenant: Kept;

    "quota_objects", shown: "bucket.quota_objects",
    usage: "--quota-objects 1000", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Kept, rename: Refused, tenant: Kept;

    "versioning", shown: "settings.versioning", default: r#""off""#,
    usage: "--versioning on", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Kept,
    rename: Refused, tenant: Kept;

    "object_lock", shown: "settings.object_lock",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Refused,
    rename: Refused, tenant: Kept,
    note: "It cannot be turned off. A revert of a bucket with locked versions is \
           [guarded](buckets.md#object-lock).";

    "policy", shown: "settings.policy",
    usage: "--policy policy.json", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Narrowed,
    rename: Refused, tenant: OnRequest,
    note: "A mirror carries only its `Deny` statements. Another tenant always keeps those.";

    "acl", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Dropped,
    rename: Refused, tenant: OnRequest;

    "public_access_block", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Narrowed,
    rename: Refused, tenant: Kept;

    "ownership_controls", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Narrowed,
    rename: Refused, tenant: Kept,
    note: "A mirror carries only `BucketOwnerEnforced`.";

    "cors", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Dropped,
    rename: Refused, tenant: Kept;

    "lifecycle", shown: "settings.lifecycle",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Kept,
    rename: Refused, tenant: Kept;

    "notifications", shown: "settings.notifications",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Kept,
    rename: Refused, tenant: OnRequest,
    note: "A restore under the same name keeps them.";

    "event_queue_limit", shown: "settings.event_queue.limit",
    usage: "--event-queue-limit 1000", kinds: Buckets,
    stored: BucketConfiguration, can_change: true,
    clone: Dropped, revert: Kept, restore: Dropped, mirror: Kept, rename: Refused, tenant: Kept,
    note: "It goes with the notification rules.";

    "tagging", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Kept,
    rename: Refused, tenant: Kept;

    "default_encryption", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Kept,
    rename: Refused, tenant: Kept;

    "swift_acls", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Dropped,
    rename: Refused, tenant: OnRequest,
    note: "Another tenant always loses the grants to Keystone roles.";

    "swift_temporary_url_keys", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: Narrowed, revert: Kept, restore: Narrowed, mirror: Dropped,
    rename: Refused, tenant: Dropped,
    note: "A clone or restore that has another tenant drops them.";

    "swift_metadata", shown: "",
    usage: "", kinds: Buckets, stored: BucketConfiguration, can_change: true,
    clone: FromSnapshot, revert: Kept, restore: FromSnapshot, mirror: Kept,
    rename: Refused, tenant: Kept,
    note: "Its `Access-Control-*` items are treated as `cors` is.";
};
