//! [`Model`]: what a cluster must contain after a script, computed without Hedgerow.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::script::Action::{
    AddPools, Await, AwaitFlush, Backup, BackupMetadata, CloneOf, Create, CreateBucket,
    CreateLimitedKey, CreateOpenShare, CreateShare, Delete, DeleteObject, Discard, Duplicate,
    KillDuringWrites, PutFile, PutObject, Rename, Resize, Restart, Restore, SetXattr, Snapshot,
    SplitShard, Write,
};
use super::script::{Action, COMPRESSIBLE, STAGED_WRITE_BYTES};
use super::xattrs::Xattrs;
use crate::e2e::image::noise;

pub(crate) struct Model {
    folder: PathBuf,
    /// By name. Snapshots are `NAME@SNAPSHOT`, and the newest backup is `NAME@backup`.
    contents: BTreeMap<String, Contents>,
    writes: u32,
}

#[derive(Clone)]
pub(super) enum Contents {
    /// Its size. The bytes are in the sparse file [`Model::image`].
    Disk(u64),
    Share(Files),
    Bucket(Objects),
}

/// Each file's bytes and extended attributes, by name.
pub(super) type Files = BTreeMap<String, (Vec<u8>, Xattrs)>;
/// Each key's versions, oldest first; `None` is a delete marker.
pub(super) type Objects = BTreeMap<String, Vec<Option<Vec<u8>>>>;

impl Model {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            contents: BTreeMap::new(),
            writes: 0,
        }
    }

    pub(super) fn image(&self, disk: &str) -> PathBuf {
        self.folder.join(format!("{disk}.image"))
    }

    /// The text that only the latest write contains.
    pub(super) fn label(&self) -> String {
        format!("write number {};", self.writes)
    }

    /// One period of the latest write's data.
    pub(super) fn pattern(&self, period: usize) -> Vec<u8> {
        let mut pattern = self.label().into_bytes();
        pattern.extend(noise(0, period - pattern.len()));
        pattern
    }

    /// The bytes of the latest file or object.
    pub(super) fn body(&self, length: usize) -> Vec<u8> {
        self.data(length, COMPRESSIBLE)
    }

    fn data(&self, length: usize, period: usize) -> Vec<u8> {
        self.pattern(period)
            .into_iter()
            .cycle()
            .take(length)
            .collect()
    }

    /// The disks, shares and buckets, ordered by name.
    pub(super) fn live(&self) -> impl Iterator<Item = (&str, &Contents)> {
        let live = self.contents.iter().filter(|(name, _)| !name.contains('@'));
        live.map(|(name, contents)| (name.as_str(), contents))
    }

    pub(super) fn apply(&mut self, action: Action) -> anyhow::Result<()> {
        if matches!(
            action,
            Write(..) | KillDuringWrites(..) | PutFile(..) | SetXattr(..) | PutObject(..)
        ) {
            self.writes += 1;
        }
        match action {
            Create(disk, size, _) | Resize(disk, size) => {
                self.open(disk)?.set_len(size)?;
                self.contents.insert(disk.into(), Contents::Disk(size));
            }
            Write(disk, offset, length, period) | Duplicate(disk, offset, length, period) => {
                let data = self.data(length.try_into()?, period);
                self.open(disk)?.write_all_at(&data, offset)?;
            }
            KillDuringWrites(disk, offset, count) => {
                let data = self.body(STAGED_WRITE_BYTES.try_into()?);
                self.open(disk)?
                    .write_all_at(&data.repeat(count.try_into()?), offset)?;
            }
            Discard(disk, offset, length) => {
                let zeros = vec![0; length.try_into()?];
                self.open(disk)?.write_all_at(&zeros, offset)?;
            }
            Delete(disk) => {
                std::fs::remove_file(self.image(disk))?;
                self.contents.remove(disk);
            }
            Rename(disk, new) => {
                self.copy(disk, new)?;
                self.apply(Delete(disk))?;
            }
            CreateShare(name, _) | CreateOpenShare(name) => {
                self.contents
                    .insert(name.into(), Contents::Share(Files::new()));
            }
            PutFile(share, name, length) => {
                let body = self.body(length);
                self.files(share)?
                    .insert(name.into(), (body, Xattrs::new()));
            }
            SetXattr(share, file, name, length) => {
                let value = self.body(length);
                let (_, xattrs) = self.files(share)?.get_mut(file).context("no such file")?;
                xattrs.insert(name.into(), value);
            }
            CreateBucket(name, _) => {
                self.contents
                    .insert(name.into(), Contents::Bucket(Objects::new()));
            }
            PutObject(bucket, key, length) => self.add(bucket, key, Some(self.body(length)))?,
            DeleteObject(bucket, key) => self.add(bucket, key, None)?,
            Snapshot(snapshot) => {
                let (name, _) = snapshot.split_once('@').context("no NAME@SNAPSHOT")?;
                self.copy(name, snapshot)?;
            }
            CloneOf(snapshot, new) => self.copy(snapshot, new)?,
            Backup(name) => self.copy(name, &format!("{name}@backup"))?,
            Restore(name, new) => self.copy(&format!("{name}@backup"), new)?,
            CreateLimitedKey(_)
            | BackupMetadata
            | SplitShard
            | Action::KillDuringSplit(_)
            | AddPools
            | Restart
            | Action::TrustRoot(_)
            | AwaitFlush
            | Await(_) => {}
        }
        Ok(())
    }

    fn open(&self, disk: &str) -> std::io::Result<File> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        options.open(self.image(disk))
    }

    fn files(&mut self, share: &str) -> anyhow::Result<&mut Files> {
        match self.contents.get_mut(share) {
            Some(Contents::Share(files)) => Ok(files),
            _ => bail!("the script has no share {share}"),
        }
    }

    fn add(&mut self, bucket: &str, key: &str, version: Option<Vec<u8>>) -> anyhow::Result<()> {
        let Some(Contents::Bucket(objects)) = self.contents.get_mut(bucket) else {
            bail!("the script has no bucket {bucket}");
        };
        objects.entry(key.into()).or_default().push(version);
        Ok(())
    }

    fn copy(&mut self, from: &str, to: &str) -> anyhow::Result<()> {
        let contents = self.contents.get(from).cloned();
        let contents = contents.with_context(|| format!("the script has no {from}"))?;
        if matches!(contents, Contents::Disk(_)) {
            std::fs::copy(self.image(from), self.image(to))?;
        }
        self.contents.insert(to.into(), contents);
        Ok(())
    }
}
