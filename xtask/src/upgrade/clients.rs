//! The clients of a fixture's shares and buckets: libnfs, [`Session`] for extended attributes, and
//! boto3 in `tests/s3/versions.py`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use super::model::{Files, Objects};
use super::xattrs::{Session, Xattrs};
use crate::ci::packages::object_clients;
use crate::repository;
use crate::run::{expected, limited};

/// The first request after a crash waits until the former holder's lease has ended.
const TIMEOUT: Duration = Duration::from_secs(120);
/// In the folder: the bytes on their way to or from a client.
const TRANSFER: &str = "transfer";

pub(super) struct Clients {
    pub(super) folder: PathBuf,
    pub(super) nfs_port: u16,
    pub(super) s3_port: u16,
}

impl Clients {
    /// The file with the answer of `key create`. It is part of the fixture.
    pub(super) fn access_key(&self) -> PathBuf {
        self.folder.join("data/access-key.json")
    }

    /// The same for the key that reaches only part of a bucket.
    pub(super) fn limited_key(&self) -> PathBuf {
        self.folder.join("data/limited-key.json")
    }

    pub(super) fn put_file(&self, share: &str, name: &str, body: &[u8]) -> anyhow::Result<()> {
        std::fs::write(self.folder.join(TRANSFER), body)?;
        self.nfs_copy(TRANSFER, &self.nfs_url(&format!("{share}/{name}")))
    }

    /// An NFSv4.2 session for the extended attributes of the files in the share's root.
    pub(super) fn xattrs(&self, share: &str) -> anyhow::Result<Session> {
        Session::open(self.nfs_port, share)
    }

    /// Lists and reads the files in the share's root.
    pub(super) fn files(&self, share: &str, with_xattrs: bool) -> anyhow::Result<Files> {
        let listing = expected(limited(TIMEOUT, "nfs-ls").arg(self.nfs_url(share)))?;
        let names = listing.lines().filter_map(|line| line.rsplit(' ').next());
        let (mut files, copy) = (Files::new(), self.folder.join(TRANSFER));
        let mut session = with_xattrs.then(|| self.xattrs(share)).transpose()?;
        for name in names.filter(|name| !matches!(*name, "." | "..")) {
            // nfs-cp does not overwrite.
            if copy.exists() {
                std::fs::remove_file(&copy)?;
            }
            self.nfs_copy(&self.nfs_url(&format!("{share}/{name}")), TRANSFER)?;
            let xattrs = match &mut session {
                Some(session) => session.read_all(name)?,
                None => Xattrs::new(),
            };
            files.insert(name.into(), (std::fs::read(&copy)?, xattrs));
        }
        Ok(files)
    }

    fn nfs_url(&self, path: &str) -> String {
        let port = self.nfs_port;
        format!("nfs://127.0.0.1/{path}?nfsport={port}&mountport={port}&uid=0&gid=0")
    }

    fn nfs_copy(&self, from: &str, to: &str) -> anyhow::Result<()> {
        let mut copy = limited(TIMEOUT, "nfs-cp");
        expected(copy.args([from, to]).current_dir(&self.folder)).map(drop)
    }

    pub(super) fn put_object(&self, bucket: &str, key: &str, body: &[u8]) -> anyhow::Result<()> {
        std::fs::write(self.folder.join(TRANSFER), body)?;
        self.s3(&["put", bucket, key, TRANSFER])
    }

    /// Lists and reads every version in every bucket.
    pub(super) fn buckets(&self) -> anyhow::Result<BTreeMap<String, Objects>> {
        self.s3(&["dump", TRANSFER])?;
        let dump = std::fs::read(self.folder.join(TRANSFER))?;
        serde_json::from_slice(&dump).context("the dump of versions.py")
    }

    /// Runs a command of `versions.py` with the key that has no limits.
    pub(super) fn s3(&self, arguments: &[&str]) -> anyhow::Result<()> {
        self.s3_as(&self.access_key(), arguments)
    }

    /// Runs a command of `versions.py`, without the user's AWS settings and proxies.
    pub(super) fn s3_as(&self, key: &Path, arguments: &[&str]) -> anyhow::Result<()> {
        let mut python = limited(TIMEOUT, &object_clients()?.to_string_lossy());
        python.env_clear().env("HOME", &self.folder);
        python.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        python.env("PYTHONPYCACHEPREFIX", repository::target().join("pycache"));
        python.env("AWS_EC2_METADATA_DISABLED", "true");
        python.arg(repository::root().join("tests/s3/versions.py"));
        python.arg(format!("http://127.0.0.1:{}", self.s3_port));
        python.arg(key).args(arguments);
        expected(python.current_dir(&self.folder)).map(drop)
    }
}
