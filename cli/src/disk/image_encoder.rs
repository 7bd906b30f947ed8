//! Has `qemu-img` write a snapshot as a qcow2, VMDK or VHDX image.
//!
//! Invariant: `qemu-img` reads the snapshot over a private NBD socket, so no raw copy takes room.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use futures_util::future::BoxFuture;
use hedgerow_admin::{AdminClient, AdminError, Snapshot};
use hedgerow_backup::is_zero;
use hedgerow_protocol::{CHANGES_PAGE_MAX, DamagedBytes, TRANSFER_BYTES_MAX};

use crate::client::Session;
use crate::local_nbd::{ReadOnlyDisk, Server};
use crate::progress;

/// The format of an exported image.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ImageFormat {
    /// The disk's bytes as they are
    Raw,
    /// For QEMU, Proxmox and OpenStack
    Qcow2,
    /// For VMware: one growable file
    Vmdk,
    /// For Hyper-V: a dynamic disk
    Vhdx,
}

impl ImageFormat {
    /// The one that the name of `path` ends in.
    pub(super) fn of_name(path: &Path) -> Option<Self> {
        Self::from_str(path.extension()?.to_str()?, true).ok()
    }

    pub(super) fn name(self) -> String {
        let value = self.to_possible_value().expect("none is hidden");
        value.get_name().to_owned()
    }
}

/// A snapshot as `qemu-img` reads it.
struct Source {
    client: AdminClient,
    snapshot: Snapshot,
    /// Set if lost and corrupt data is zeros.
    lost: Option<Vec<DamagedBytes>>,
    /// The last page of ranges with data, and the span that it describes.
    mapped: Mutex<(Range<u64>, Vec<Range<u64>>)>,
    position: AtomicU64,
    data_bytes: AtomicU64,
    corrupt_bytes: AtomicU64,
    /// The first one, which `qemu-img` knows only as an I/O error.
    failure: Mutex<Option<AdminError>>,
}

impl Source {
    fn failed(&self, error: AdminError) -> String {
        let (mut first, text) = (self.failure.lock().expect("no panic"), error.to_string());
        first.get_or_insert(error);
        text
    }

    async fn read_range(&self, range: Range<u64>) -> Result<Bytes, AdminError> {
        let (client, snapshot) = (&self.client, &self.snapshot);
        let within = |offset: u64| usize::try_from(offset - range.start).expect("one request");
        let mut data = vec![0; within(range.end)];
        let lost = self.lost.as_deref();
        for intact in DamagedBytes::around(lost.unwrap_or_default(), range.clone()) {
            for start in intact.clone().step_by(TRANSFER_BYTES_MAX as usize) {
                let piece = start..intact.end.min(start + u64::from(TRANSFER_BYTES_MAX));
                let (bytes, corrupt) = match lost {
                    Some(_) => client.salvage_range(snapshot, piece, false).await?,
                    None => (client.read_range(snapshot, piece, false).await?, Vec::new()),
                };
                let corrupt = corrupt.iter().map(|range| range.end - range.start);
                (self.corrupt_bytes).fetch_add(corrupt.sum(), Ordering::Relaxed);
                data[within(start)..][..bytes.len()].copy_from_slice(&bytes);
            }
        }
        let filled = data.chunks(4096).filter(|block| !is_zero(block));
        (self.data_bytes).fetch_add(filled.map(|it| it.len() as u64).sum(), Ordering::Relaxed);
        self.position.fetch_max(range.end, Ordering::Relaxed);
        Ok(data.into())
    }

    async fn run_at(&self, offset: u64) -> Result<(bool, u64), AdminError> {
        let (client, snapshot) = (&self.client, &self.snapshot);
        let mut from = offset;
        loop {
            {
                let (span, ranges) = &*self.mapped.lock().expect("no panic");
                if span.contains(&offset) {
                    let next = ranges.get(ranges.partition_point(|range| range.end <= offset));
                    return Ok(match next {
                        Some(range) if range.start <= offset => (true, range.end),
                        Some(range) => (false, range.start),
                        None => (false, span.end),
                    });
                }
            }
            let ask = || client.page_changes(snapshot, None, from, CHANGES_PAGE_MAX);
            let page = client.with_retries(ask).await?;
            let mut ranges = Vec::<Range<u64>>::new();
            for range in page.ranges.iter().filter(|range| !range.zero) {
                match ranges.last_mut().filter(|last| last.end == range.offset) {
                    Some(last) => last.end += range.length,
                    None => ranges.push(range.offset..range.offset + range.length),
                }
            }
            let start = std::mem::replace(&mut from, page.next_offset.unwrap_or(u64::MAX));
            *self.mapped.lock().expect("no panic") = (start..from, ranges);
            from = from.min(offset);
        }
    }
}

impl ReadOnlyDisk for Source {
    fn size_bytes(&self) -> u64 {
        self.snapshot.size_bytes
    }

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async { self.read_range(range).await.map_err(|it| self.failed(it)) })
    }

    fn allocation(&self, offset: u64) -> BoxFuture<'_, Result<(bool, u64), String>> {
        Box::pin(async move { self.run_at(offset).await.map_err(|it| self.failed(it)) })
    }
}

/// Writes the image into `file`, which is to get `name`. Returns how many bytes are not zeros, and how many were corrupt.
pub(super) async fn encode(
    session: &Session,
    (snapshot, lost): (&Snapshot, Option<Vec<DamagedBytes>>),
    format: ImageFormat,
    (file, name): (&Path, &Path),
) -> anyhow::Result<(u64, u64)> {
    let source = Arc::new(Source {
        client: session.client.expecting(<_>::default()),
        snapshot: snapshot.clone(),
        lost,
        mapped: Mutex::default(),
        position: AtomicU64::default(),
        data_bytes: AtomicU64::default(),
        corrupt_bytes: AtomicU64::default(),
        failure: Mutex::default(),
    });
    let folder = tempfile::tempdir().context("cannot create a temporary folder")?;
    let socket = folder.path().join("nbd");
    // A VMDK records the name under which it is written.
    let alias = folder.path().join("image");
    std::fs::create_dir(&alias)?;
    let alias = alias.join(name.file_name().context("name a file")?);
    std::os::unix::fs::symlink(file, &alias)?;
    let server = Server::start(&session.env, source.clone(), &snapshot.disk, &socket)
        .with_context(|| format!("cannot create the socket {}", socket.display()))?;
    let mut command = tokio::process::Command::new("qemu-img");
    command.args(["convert", "-f", "raw", "-O", &format.name(), server.url()]);
    let running = (command.arg(alias).stdin(Stdio::null()).kill_on_drop(true)).output();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let line = || {
        let (position, data_bytes) = (count(&source.position), count(&source.data_bytes));
        progress::copied("exporting", position, snapshot.size_bytes, data_bytes)
    };
    let output = session.show(line, running).await;
    server.stop().await;
    let output = output.context("this format needs the program qemu-img, which cannot be run")?;
    if let Some(error) = source.failure.lock().expect("no panic").take() {
        return Err(error.into());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "qemu-img failed: {}",
        message.trim()
    );
    Ok((count(&source.data_bytes), count(&source.corrupt_bytes)))
}
