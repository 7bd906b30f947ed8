//! Manifests, checkpoints, pages and ids, as docs/format/backup.md describes them. Pure.
//!
//! Invariant: what is decoded has ascending, aligned entries within its bounds, so no file in a
//! repository can make a restore write a place twice or beyond the disk.

use std::ops::Range;

use hedgerow_admin::{DiskSettings, Snapshot};
use hedgerow_env::{ByteCount, WallTime};
use hedgerow_protocol::{
    Encryption, Policy, SHARE_ADDRESS_BYTES, WrappedBackupKey, check_disk_name, is_unfinished,
};
use serde::{Deserialize, Serialize};

use crate::access::SourceAccess;
use crate::object::{CHUNK_BYTES, Hash, is_hex, unhex};

/// The version of the repository's format, and of the manifest of an unencrypted block disk.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The version of a manifest with `encryption` or `bucket`, which a reader of version 1 would ignore.
pub(crate) const EXTENDED_VERSION: u32 = 2;
/// The version of a manifest with `share`, which a reader of version 2 would ignore.
pub(crate) const SHARE_VERSION: u32 = 3;
/// The version of a manifest with `lost_bytes`, or with `encryption` although its disk has none.
pub(crate) const OPTIONS_VERSION: u32 = 4;
/// Of a bucket with encrypted objects or a key for them, which an earlier release would serve as ciphertext.
const BUCKET_KEY_VERSION: u32 = 5;
/// Of a disk or share that demands TLS or an NVMe secret, which an earlier release would restore without.
pub(crate) const HOST_LOGINS_VERSION: u32 = 6;
/// The mark of a backup that a command or a request has made.
pub(crate) const MANUAL: &str = "manual";
/// Stands for the mark of a backup that has none.
pub(crate) const UNMARKED: &str = "none";
/// A leaf page lists the chunks of this many bytes: at most 1,024 lines.
pub(crate) const LEAF_BYTES: u64 = CHUNK_BYTES << 10;
/// An index page lists the leaf pages of this many bytes: at most 1,024 lines.
pub(crate) const INDEX_BYTES: u64 = LEAF_BYTES << 10;
/// A manifest takes about 130 bytes for each TiB that has data, so this allows over 100 PiB.
pub(crate) const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// Of each kind, so that they take at most 4 MiB of a manifest.
pub(crate) const LOST_RANGES_MAX: usize = 50_000;
/// The largest disk.
const DISK_BYTES_MAX: u64 = 1 << 60;
/// Digits of an id that tell apart the snapshots of one name and second.
const ID_DIGITS: usize = 12;

/// A chunk, or a page that leads to chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Where in the disk it begins.
    pub(crate) offset: u64,
    pub(crate) sha256: Hash,
    /// The length of the chunk, or of all chunks that the page leads to.
    pub(crate) bytes: u64,
}

pub(crate) fn total_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.bytes).sum()
}

/// The entry at `offset` among ascending ones.
pub(crate) fn entry_at(entries: &[Entry], offset: u64) -> Option<Entry> {
    let found = entries.binary_search_by_key(&offset, |entry| entry.offset);
    found.ok().map(|index| entries[index])
}

/// Whether `entries` ascend in multiples of `step` within `bounds`.
fn are_in_order(entries: &[Entry], bounds: &Range<u64>, step: u64) -> bool {
    let fits = |entry: &Entry| {
        bounds.contains(&entry.offset)
            && entry.offset.is_multiple_of(step)
            && (1..=step).contains(&entry.bytes)
    };
    entries.iter().all(fits) && entries.is_sorted_by(|a, b| a.offset < b.offset)
}

pub(crate) fn encode_page(entries: &[Entry]) -> Vec<u8> {
    let line = |entry: &Entry| format!("{} {} {}\n", entry.offset, entry.sha256, entry.bytes);
    entries.iter().map(line).collect::<String>().into_bytes()
}

/// The entries of `page`, which covers `span` bytes of the disk.
pub(crate) fn decode_page(contents: &[u8], page: &Entry, span: u64) -> Option<Vec<Entry>> {
    let entry = |line: &str| {
        let mut words = line.split(' ');
        let entry = Entry {
            offset: words.next()?.parse().ok()?,
            sha256: Hash::parse(words.next()?)?,
            bytes: words.next()?.parse().ok()?,
        };
        words.next().is_none().then_some(entry)
    };
    let lines = std::str::from_utf8(contents).ok()?.lines();
    let entries: Vec<Entry> = lines.map(entry).collect::<Option<_>>()?;
    let is_sound = are_in_order(&entries, &(page.offset..page.offset + span), span >> 10)
        && total_bytes(&entries) == page.bytes;
    is_sound.then_some(entries)
}

/// The disk that was backed up. `cluster` and `id` are its identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceDisk {
    pub(crate) cluster: String,
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) policy: Policy,
    /// Absent from the backups of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access: Option<SourceAccess>,
    /// Its erasure scheme, as text, so that a scheme of a later release leaves the manifest readable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erasure: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erasure_after_seconds: Option<u32>,
    /// All of its settings. Absent from the backups of earlier releases.
    #[serde(default, skip_serializing_if = "DiskSettings::is_empty")]
    pub(crate) settings: DiskSettings,
}

impl SourceDisk {
    /// Its settings. The older keys come first, since an encrypted backup's MAC covers some of them.
    pub(crate) fn settings(&self) -> DiskSettings {
        let older = DiskSettings::from_shown(&serde_json::json!({
            "description": self.description,
            "policy": self.policy,
            "erasure": self.erasure,
            "erasure_after_seconds": self.erasure_after_seconds,
        }));
        self.settings.clone().overridden_by(older)
    }

    pub(crate) fn identity(&self) -> String {
        format!("{}/{}", self.cluster, self.id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceSnapshot {
    pub(crate) id: u64,
    /// Random. A cluster that was put back from copies of its pools gives out ids again.
    pub(crate) group: String,
    pub(crate) name: String,
    pub(crate) created_ms: u64,
}

impl SourceSnapshot {
    pub(crate) fn of(snapshot: &Snapshot) -> Self {
        Self {
            id: snapshot.id,
            group: snapshot.group.clone(),
            name: snapshot.name.clone(),
            created_ms: snapshot.created_ms,
        }
    }

    /// It, among the present snapshots of its disk.
    pub(crate) fn among<'a>(&self, snapshots: &'a [Snapshot]) -> Option<&'a Snapshot> {
        (snapshots.iter()).find(|one| one.id == self.id && one.group == self.group)
    }
}

/// What a bucket has beside its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceBucket {
    pub(crate) partitions: u16,
    /// Set if the bucket was itself restored or mirrored: what its stamps add to a writer id.
    pub(crate) stamp_base: Option<u64>,
}

/// What a share has beside its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceShare {
    /// How much its files may take. The image is that of its addresses.
    pub(crate) size_bytes: u64,
}

/// The size of a snapshot's image.
pub(crate) fn image_bytes(snapshot: &Snapshot) -> u64 {
    match snapshot.is_share {
        true => SHARE_ADDRESS_BYTES,
        false => snapshot.size_bytes,
    }
}

/// The key of an encrypted backup, and the proof that its holder wrote the manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Protection {
    pub(crate) master_key: String,
    /// In hexadecimal.
    pub(crate) wrapped_key: String,
    pub(crate) mac: Hash,
}

/// A copy of the key in a bucket's rows, which tells without them what a restore needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketKey {
    pub(crate) master_key: String,
    /// In hexadecimal.
    pub(crate) wrapped_key: String,
}

/// A page that a running backup is changing, and has not stored yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenPage {
    pub(crate) offset: u64,
    pub(crate) entries: Vec<Entry>,
}

/// What a checkpoint has beside the fields of a manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    /// Below this the pages describe the snapshot; from here on, the base.
    pub(crate) offset: u64,
    pub(crate) base_snapshot: Option<SourceSnapshot>,
    /// Chunks that the repository has are stored again.
    pub(crate) rewrite: bool,
    pub(crate) index: Option<OpenPage>,
    pub(crate) leaf: Option<OpenPage>,
}

/// A backup, or with `unfinished` the checkpoint of one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    pub(crate) id: String,
    pub(crate) disk: SourceDisk,
    pub(crate) snapshot: SourceSnapshot,
    pub(crate) size_bytes: u64,
    pub(crate) written_ms: u64,
    /// The backup that it was compared with. It does not need that one.
    pub(crate) base: Option<String>,
    /// Its index pages.
    pub(crate) pages: Vec<Entry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unfinished: Option<Unfinished>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bucket: Option<SourceBucket>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) share: Option<SourceShare>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encryption: Option<Protection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bucket_key: Option<BucketKey>,
    /// Bytes that were lost in the cluster, and may be zeros here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lost_bytes: Option<u64>,
    /// The part of `lost_bytes` that was corrupt, and not marked as lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) corrupt_bytes: Option<u64>,
    /// Where the bytes are that were marked as lost: offsets and lengths. 1.0.0 did not record that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lost_ranges: Vec<(u64, u64)>,
    /// The same for `corrupt_bytes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) corrupt_ranges: Vec<(u64, u64)>,
    /// Its maker's mark: [`MANUAL`], or that of a schedule. Absent from the backups of 1.0.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) made_by: Option<String>,
}

impl Manifest {
    /// So many more bytes are zeros here because they were corrupt in the cluster.
    pub(crate) fn add_corrupt_bytes(&mut self, bytes: u64) {
        if bytes > 0 {
            *self.corrupt_bytes.get_or_insert(0) += bytes;
            *self.lost_bytes.get_or_insert(0) += bytes;
            self.version = self.version.max(OPTIONS_VERSION);
        }
    }

    /// These ranges are zeros here because they were corrupt in the cluster.
    pub(crate) fn add_corrupt_ranges(&mut self, ranges: &[Range<u64>]) {
        for range in ranges {
            let length = range.end - range.start;
            self.add_corrupt_bytes(length);
            let has_room = self.corrupt_ranges.len() < LOST_RANGES_MAX;
            match self.corrupt_ranges.last_mut() {
                Some(last) if last.0.saturating_add(last.1) == range.start => last.1 += length,
                _ if has_room => self.corrupt_ranges.push((range.start, length)),
                _ => {}
            }
        }
    }

    /// Where it has zeros in place of data, ascending. `None` unless it records all such places.
    pub(crate) fn lost_places(&self) -> Option<Vec<Range<u64>>> {
        let ranges = self.lost_ranges.iter().chain(&self.corrupt_ranges);
        let ranges = ranges.map(|(offset, length)| Some(*offset..offset.checked_add(*length)?));
        let mut ranges: Vec<Range<u64>> = ranges.collect::<Option<_>>()?;
        ranges.sort_by_key(|range| range.start);
        let is_sector = |it: &Range<u64>| (it.start | it.end).is_multiple_of(512) && !it.is_empty();
        let is_sound = ranges.is_sorted_by(|a, b| a.end <= b.start) && ranges.iter().all(is_sector);
        let bytes = || ranges.iter().map(|it| it.end - it.start).sum::<u64>();
        let is_complete = is_sound && bytes() == self.lost_bytes.unwrap_or(0);
        (is_complete && !is_unfinished(&self.disk.description)).then_some(ranges)
    }

    /// Why it has zeros in place of some of its disk's data, however intact its files are.
    pub(crate) fn gap(&self) -> Option<String> {
        match self.lost_bytes {
            Some(bytes @ 1..) => Some(format!(
                "it has zeros for up to {} that its disk had lost",
                ByteCount(bytes)
            )),
            _ => is_unfinished(&self.disk.description)
                .then(|| "it is a copy of an unfinished import or restore".into()),
        }
    }

    /// One line of JSON, and one with the SHA-256 of that line.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let line = serde_json::to_string(self).expect("it has only string keys") + "\n";
        format!("{line}{}\n", Hash::of(line.as_bytes())).into_bytes()
    }

    /// The manifest in the file `id`, or what is wrong with it.
    pub(crate) fn decode(file: &[u8], id: &str) -> Result<Self, String> {
        let (line, sum) = file.split_at(file.len().saturating_sub(65));
        if sum != format!("{}\n", Hash::of(line)).as_bytes() {
            return Err("its manifest is truncated or changed".into());
        }
        let manifest: Self = serde_json::from_slice(line)
            .map_err(|error| format!("its manifest cannot be read: {error}"))?;
        let version = manifest.version;
        if !(FORMAT_VERSION..=HOST_LOGINS_VERSION).contains(&version) {
            return Err(format!("its manifest has the unknown version {version}"));
        }
        let is_share = manifest.share.is_some();
        let has_options = version >= OPTIONS_VERSION;
        if is_share && manifest.bucket.is_some()
            || !has_options && is_share != (version == SHARE_VERSION)
        {
            return Err("its manifest's kind of disk does not go with its version".into());
        }
        if manifest.id != id {
            return Err("its manifest is that of another backup".into());
        }
        let is_encrypted = manifest.disk.policy.encryption != Encryption::None
            || has_options && manifest.encryption.is_some();
        if [
            manifest.encryption.is_some(),
            manifest.wrapped_key().is_some(),
        ] != [is_encrypted; 2]
        {
            return Err("its manifest's key does not go with its disk's policy".into());
        }
        match manifest.is_sound() {
            true => Ok(manifest),
            false => Err("its manifest lists pages that are out of place".into()),
        }
    }

    /// Whether its image begins with an inventory of ranges and rows.
    pub(crate) fn has_inventory(&self) -> bool {
        self.bucket.is_some() || self.share.is_some()
    }

    /// The size that operators know its disk by.
    pub(crate) fn disk_bytes(&self) -> u64 {
        (self.share.as_ref()).map_or(self.size_bytes, |share| share.size_bytes)
    }

    pub(crate) fn wrapped_key(&self) -> Option<WrappedBackupKey> {
        let protection = self.encryption.as_ref()?;
        Some(WrappedBackupKey {
            master: protection.master_key.clone(),
            wrapped: unhex(&protection.wrapped_key)?,
        })
    }

    pub(crate) fn set_bucket_key(&mut self, key: Option<WrappedBackupKey>) {
        self.version = BUCKET_KEY_VERSION;
        self.bucket_key = key.map(|key| BucketKey {
            master_key: key.master,
            wrapped_key: hex::encode(key.wrapped),
        });
    }

    pub(crate) fn wrapped_bucket_key(&self) -> Option<WrappedBackupKey> {
        let key = self.bucket_key.as_ref()?;
        Some(WrappedBackupKey {
            master: key.master_key.clone(),
            wrapped: unhex(&key.wrapped_key)?,
        })
    }

    fn is_sound(&self) -> bool {
        let is_page = |page: &Option<OpenPage>, span: u64| {
            page.as_ref().is_none_or(|OpenPage { offset, entries }| {
                *offset < self.size_bytes
                    && are_in_order(entries, &(*offset..offset + span), span >> 10)
            })
        };
        self.size_bytes <= DISK_BYTES_MAX
            && are_in_order(&self.pages, &(0..self.size_bytes), INDEX_BYTES)
            && self.unfinished.as_ref().is_none_or(|open| {
                (open.index.is_some() || open.leaf.is_none())
                    && is_page(&open.index, INDEX_BYTES)
                    && is_page(&open.leaf, LEAF_BYTES)
            })
    }

    /// The leaf pages and the chunks that a checkpoint lists itself.
    pub(crate) fn open_entries(&self) -> (&[Entry], &[Entry]) {
        fn entries(page: &Option<OpenPage>) -> &[Entry] {
            page.as_ref().map_or(&[], |page| &page.entries)
        }
        match &self.unfinished {
            Some(open) => (entries(&open.index), entries(&open.leaf)),
            None => (&[], &[]),
        }
    }
}

/// `20261226T130005Z`.
pub(crate) fn compact_time(time: WallTime) -> String {
    let text = time.to_string();
    let seconds = text.split('.').next().unwrap_or_default();
    seconds.replace(['-', ':'], "") + "Z"
}

/// The same for every backup of this snapshot. It names the disk and the time, so that a backup
/// whose manifest is lost can still be placed. No disk's name has an underscore.
pub(crate) fn backup_id(disk: &SourceDisk, snapshot: &SourceSnapshot) -> String {
    let identity = format!("{}/{}/{}", disk.identity(), snapshot.id, snapshot.group);
    let digits = Hash::of(identity.as_bytes()).to_string();
    let time = compact_time(WallTime(snapshot.created_ms));
    format!("{}_{time}_{}", disk.name, &digits[..ID_DIGITS])
}

/// The disk's name and the time in an id; `None` if it is no id.
pub(crate) fn id_parts(id: &str) -> Option<(&str, &str)> {
    let (disk, rest) = id.split_once('_')?;
    let (time, digits) = rest.split_once('_')?;
    let is_time = time.len() == 16 && time.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_id = is_time && digits.len() == ID_DIGITS && is_hex(digits);
    (is_id && check_disk_name(disk).is_ok()).then_some((disk, time))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "db_19700101T000001Z_0123456789ab";

    fn signed(line: &str) -> Vec<u8> {
        let line = format!("{line}\n");
        format!("{line}{}\n", Hash::of(line.as_bytes())).into_bytes()
    }

    fn line() -> String {
        format!(
            "{{\"version\":1,\"id\":\"{ID}\",\"disk\":{{\"cluster\":\"c\",\"id\":7,\
             \"name\":\"db\",\"description\":\"\",\"policy\":{{\"replication_factor\":3,\
             \"placement\":\"agnostic\",\"block_size\":512,\"residence\":\"hdd\",\
             \"compression\":false,\"encryption\":\"none\",\"deduplication\":false,\
             \"client_cache\":false,\"clustered\":false}}}},\"snapshot\":{{\"id\":9,\
             \"group\":\"0a\",\"name\":\"s\",\"created_ms\":1000}},\"size_bytes\":4096,\
             \"written_ms\":2000,\"base\":null,\
             \"pages\":[{{\"offset\":0,\"sha256\":\"{}\",\"bytes\":4096}}]}}",
            "ab".repeat(32)
        )
    }

    #[test]
    fn a_restore_takes_the_recorded_scheme_unless_it_names_another() {
        let restored = |recorded: &str, given: Option<&str>| {
            let keys = format!(r#""erasure":"{recorded}","erasure_after_seconds":60,"policy""#);
            let file = signed(&line().replace(r#""policy""#, &keys));
            let spec = hedgerow_admin::DiskSpec {
                erasure: given.map(|it| it.parse().unwrap()),
                ..Default::default()
            };
            let spec = crate::settings::completed(spec, &Manifest::decode(&file, ID).unwrap());
            (spec.erasure, spec.erasure_after_seconds)
        };
        assert_eq!(restored("4+2", None), ("4+2".parse().ok(), Some(60)));
        assert_eq!(restored("4+2", Some("off")), ("off".parse().ok(), None));
        assert_eq!(restored("8+3", None), (None, None));
    }

    #[test]
    fn a_restore_takes_the_recorded_settings_that_the_table_keeps() {
        let settings = r#""settings":{"codec":"zstd","csv":true,"protected":true},"policy""#;
        let line = line().replace(r#""compression":false"#, r#""compression":true"#);
        let file = signed(&line.replace(r#""policy""#, settings));
        let manifest = Manifest::decode(&file, ID).unwrap();
        let restored = |compression| {
            let spec = hedgerow_admin::DiskSpec {
                compression,
                ..Default::default()
            };
            let spec = crate::settings::completed(spec, &manifest);
            (spec.codec, spec.csv, spec.protected)
        };
        let zstd = Some(hedgerow_protocol::Codec::Zstd);
        assert_eq!(restored(None), (zstd, true, false));
        assert_eq!(restored(Some(false)), (None, true, false));
    }

    #[test]
    fn a_manifest_of_format_version_1_keeps_its_bytes() {
        let file = signed(&line());
        assert_eq!(Manifest::decode(&file, ID).unwrap().encode(), file);
    }

    #[test]
    fn a_wrong_manifest_is_refused_even_with_a_right_checksum() {
        for (from, to, cause) in [
            ("\"version\":1", "\"version\":7", "unknown version 7"),
            ("\"version\":1", "\"version\":3", "kind of disk"),
            ("\"none\"", "\"aes-256-gcm\"", "does not go with"),
            ("db_1970", "db_1971", "another backup"),
            ("\"offset\":0", "\"offset\":1099511627776", "out of place"),
            ("\"bytes\":4096", "\"bytes\":0", "out of place"),
            ("\"abab", "\"../b", "cannot be read"),
        ] {
            let problem = Manifest::decode(&signed(&line().replace(from, to)), ID).unwrap_err();
            assert!(problem.contains(cause), "{to}: {problem}");
        }
    }

    #[test]
    fn a_page_has_ascending_entries_within_its_span() {
        let sha256 = Hash::of(b"");
        let decoded = |offsets: [u64; 2], bytes| {
            let text = offsets.map(|offset| format!("{offset} {sha256} 512\n"));
            let offset = 0;
            let page = Entry {
                offset,
                sha256,
                bytes,
            };
            decode_page(text.concat().as_bytes(), &page, LEAF_BYTES).is_some()
        };
        assert!(decoded([0, CHUNK_BYTES], 1024));
        assert!(!decoded([0, CHUNK_BYTES], 512));
        for offsets in [[0, 0], [CHUNK_BYTES, 0], [0, 512], [0, LEAF_BYTES]] {
            assert!(!decoded(offsets, 1024), "{offsets:?}");
        }
    }

    #[test]
    fn an_id_is_never_a_path() {
        assert_eq!(id_parts(ID), Some(("db", "19700101T000001Z")));
        for wrong in ["db", &format!("../{ID}"), &format!("{ID}.1.tmp"), "__"] {
            assert_eq!(id_parts(wrong), None, "{wrong}");
        }
    }
}
