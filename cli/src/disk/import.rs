//! `hedgerow disk import`.
//!
//! Invariant: the new disk is deleted after a failure or Ctrl-C. If that fails too, or the process
//! is killed, the disk's description says that it is incomplete.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use futures_util::stream;
use hedgerow_admin::{AdminError, Disk, DiskSpec, ErrorCode, IncompleteDisk};
use hedgerow_env::{ByteCount, parse_byte_count};
use hedgerow_protocol::{Policy, check_disk_name};
use serde_json::json;

use super::image_decoder::{Decoder, input_name};
use super::image_limits::ImageLimits;
use super::image_source::ImageSource;
use super::schedule::{self, ScheduleFlags};
use super::{DiskFlags, print_created};
use crate::client::{Session, shell_word};
use crate::out::say;
use crate::{failure, process, progress, render};

/// `hedgerow disk import`
#[derive(Args, Debug)]
pub(crate) struct ImportDisk {
    /// A raw, qcow2, VMDK, VHDX, VDI or OVA image, which may be compressed: a file, a block device, an http(s) URL, or `-` for standard input. Nothing may write to it meanwhile
    file: PathBuf,
    /// The new disk's name: 1 to 128 lower-case letters, digits, hyphens and dots
    name: String,
    /// Import the bytes as they are, even if they look like qcow2, VMDK, VHDX, a compressed file or an archive
    #[arg(long)]
    raw: bool,
    /// Refuse a download, a pipe, a compressed file or a virtual disk that expands to more than this
    #[arg(long, value_name = "SIZE", default_value = "2TiB", value_parser = parse_byte_count)]
    max_size: ByteCount,
    #[command(flatten)]
    flags: DiskFlags,
    #[command(flatten)]
    schedule: ScheduleFlags,
}

pub(super) async fn run(session: &Session, options: ImportDisk) -> anyhow::Result<()> {
    let (client, path) = (&session.client, input_name(&options.file));
    // Decoding can take hours, so whatever does not need the image is checked first.
    check_standard_input(&options)?;
    check_name(session, &options.name).await?;
    let block_size = options.flags.block_size(session).await?;
    options.flags.confirm(client).await?;
    let purge = options.flags.purge();
    let mut spec = options.flags.into_spec(options.name, 0)?;
    let schedule = options.schedule.checked(None)?;
    let limits = ImageLimits {
        size_bytes: options.max_size.0,
        room_bytes: room_bytes(session, &spec).await,
    };
    let source = open(session, &options.file, options.raw, limits).await;
    let source = source.with_context(|| format!("cannot import {path}"))?;
    let image_bytes = source.size_bytes;
    // The cluster refuses a block size of 0.
    let size_bytes = image_bytes.next_multiple_of(block_size.max(1).into());
    spec.size_bytes = size_bytes;

    process::catch_stop_signals();
    let request = || client.create_incomplete_disk(spec.clone(), "import");
    let attempt = || session.wait("creating the disk", request());
    let new = purge.provide(client, spec.tenant.clone(), attempt).await?;
    if size_bytes != image_bytes && !session.options.json {
        eprintln!(
            "The image's {image_bytes} bytes are not whole blocks of {block_size}: the disk has \
             {size_bytes} bytes, and ends in zeros."
        );
    }
    let data_bytes = match process::unless_stopped(copy(session, &source, &new.disk)).await {
        Ok(data_bytes) => data_bytes,
        Err(error) => return Err(failure::with_note(error, &abandon(session, &new).await)),
    };
    let completed = session.wait("finishing", client.complete_disk(&new)).await;
    let name = &new.disk.name;
    let details = completed.map_err(|error| {
        let command = format!("disk set {name} --yes --description {}", shell_word(""));
        let command = session.options.command_line(&command);
        let note = format!("all data was copied, but {name} may still be marked: run `{command}`");
        failure::with_note(error.into(), &note)
    })?;
    let details = schedule::set(session, details, schedule, Some("imported")).await?;
    if session.options.json {
        let all = json!({ "disk": details, "image_bytes": image_bytes, "data_bytes": data_bytes });
        say!("{}", render::json(&all));
    } else {
        let (data, image) = (
            ByteCount(data_bytes.min(image_bytes)),
            ByteCount(image_bytes),
        );
        eprintln!("Imported {image}, of which {data} is data.");
        print_created(session, &details);
    }
    Ok(())
}

/// Secrets are read through a buffer, which would swallow the start of the image.
fn check_standard_input(options: &ImportDisk) -> anyhow::Result<()> {
    let names = ["-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"];
    let is_input = |path: &Path| names.iter().any(|name| path == Path::new(name));
    anyhow::ensure!(
        !(is_input(&options.file) && options.flags.access.secret_files().any(is_input)),
        "standard input cannot carry both the image and a CHAP secret: put the secret in a file"
    );
    Ok(())
}

async fn check_name(session: &Session, name: &str) -> Result<(), AdminError> {
    check_disk_name(name).map_err(|why| AdminError::new(ErrorCode::Invalid, why))?;
    match session
        .wait("checking the name", session.client.find_disk(name))
        .await
    {
        Ok(_) => Err(AdminError::new(
            ErrorCode::Exists,
            format!("a disk called {name:?} exists"),
        )),
        Err(error) if error.code == ErrorCode::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// An upper bound on the data that the new disk can store. `None` if the cluster does not tell, or
/// if the data may shrink when it is stored.
async fn room_bytes(session: &Session, spec: &DiskSpec) -> Option<u64> {
    let may_shrink = spec.compression == Some(true) || spec.deduplication == Some(true);
    if may_shrink || spec.class.is_some() {
        return None;
    }
    let copies = (spec.replication_factor).unwrap_or(Policy::of_new_disk().replication_factor);
    let asking = session.wait("checking the room", session.client.status());
    let status = asking.await.ok()?;
    if let Some(scheme) = spec.erasure.and_then(|setting| setting.0) {
        let space = status.outlook.erasure.iter().find(|it| it.scheme == scheme);
        return space.map(|it| it.usable_bytes);
    }
    match copies >= status.outlook.copies {
        true => status.usable_bytes,
        false => status.available_bytes?.checked_div(copies.into()),
    }
}

async fn open(
    session: &Session,
    path: &Path,
    is_raw: bool,
    limits: ImageLimits,
) -> anyhow::Result<Arc<ImageSource>> {
    let decoder = Arc::new(Decoder::new(limits));
    let (own, path) = (Arc::clone(&decoder), path.to_owned());
    let decoding = session
        .env
        .blocking("decode", move || own.open(&path, is_raw));
    let (file, formats) = session.show(|| decoder.progress(), decoding).await?;
    if !formats.is_empty() && !session.options.json {
        eprintln!("Decoded from {}.", formats.join(" and "));
    }
    let source = Arc::new(ImageSource::new(file)?);
    if let Some(room_bytes) = limits.room_bytes.filter(|room| *room < source.size_bytes) {
        let own = Arc::clone(&source);
        let counting = session
            .env
            .blocking("import", move || own.count_data(room_bytes));
        let line = || "measuring the image's data".into();
        limits.check_data(session.show(line, counting).await?)?;
    }
    Ok(source)
}

/// Returns how many bytes were written.
async fn copy(session: &Session, source: &Arc<ImageSource>, disk: &Disk) -> anyhow::Result<u64> {
    let (position, written, size_bytes) = (Cell::new(0), Cell::new(0), disk.size_bytes);
    let extents = stream::try_unfold(0, |offset| {
        position.set(offset);
        let source = Arc::clone(source);
        async move {
            let read = move || source.next_extent(offset, size_bytes);
            let extent = session.env.blocking("import", read).await;
            let extent =
                extent.with_context(|| format!("cannot read the image after byte {offset}"))?;
            anyhow::Ok(extent.map(|extent| (extent.clone(), extent.end())))
        }
    });
    let count = |length| written.set(written.get() + length);
    let line = || progress::copied("importing", position.get(), size_bytes, written.get());
    session
        .show(line, session.client.write_extents(disk, extents, count))
        .await?;
    Ok(written.get())
}

/// Deletes the disk, and says what became of it.
async fn abandon(session: &Session, new: &IncompleteDisk) -> String {
    let (deleting, name) = (session.client.abandon_disk(new), &new.disk.name);
    let deleting = async {
        match deleting.await {
            Err(kept) if kept.code == hedgerow_admin::ErrorCode::Changed => Ok(kept.message),
            deleted => deleted.map(|()| format!("the incomplete disk {name} was deleted")),
        }
    };
    match session.wait("deleting the incomplete disk", deleting).await {
        Ok(outcome) => outcome,
        Err(_) => {
            let command = session.options.command_line(&format!("disk delete {name}"));
            format!("the disk {name} is incomplete: run `{command}`")
        }
    }
}
