//! `hedgerow disk export`.
//!
//! Invariant: an image is of one instant. A live disk is read through a temporary snapshot, which
//! is deleted however the export ends.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _};
use hedgerow_admin::Snapshot;
use hedgerow_env::ByteCount;
use hedgerow_protocol::{DamagedBytes, Encryption};
use serde_json::json;

use super::image_encoder::{self, ImageFormat};
use super::image_target::{ImageTarget, cannot_write, on_target};
use crate::client::Session;
use crate::out::{EXIT_PIPE, say};
use crate::snapshot::{self, Source};
use crate::{process, progress, render};

/// Zeros that are written to a device or a pipe between two updates of the progress.
const FILL_BYTES: u64 = 64 << 20;
/// The endings of names that promise a virtual disk, an archive or a compressed file.
const OTHER_FORMATS: &str = "qcow qcow2 qcow2c qed vmdk vhd vhdx avhd avhdx vpc vdi hdd hds dmg \
    vma xva ova ovf box tar zip 7z rar gz gzip tgz bz2 tbz tbz2 xz txz lzma lz lz4 lzo zst zstd \
    tzst";

/// `hedgerow disk export`
#[derive(Args, Debug)]
pub(crate) struct ExportDisk {
    /// The disk as it is now, or one of its snapshots
    #[arg(value_name = "NAME[@SNAPSHOT]")]
    source: Source,
    /// Where the image goes: the file to create or, for a raw image, a block device or `-` for
    /// standard output
    file: PathBuf,
    /// Overwrite the file or the block device
    #[arg(long)]
    force: bool,
    /// Write a raw image even if the file's name ends like another format, such as .qcow2 or .gz
    #[arg(long)]
    raw: bool,
    /// The image's format. All but raw need qemu-img [default: by the file's name, or raw]
    #[arg(long, value_enum, conflicts_with = "raw")]
    format: Option<ImageFormat>,
    /// Write zeros for data that is lost or corrupt beyond repair, instead of failing
    #[arg(long)]
    skip_lost: bool,
}

pub(super) async fn run(session: &Session, options: ExportDisk) -> anyhow::Result<()> {
    let (
        Source {
            disk,
            snapshot: name,
        },
        path,
    ) = (&options.source, options.file.as_path());
    let format = format_of(
        path,
        options.format.or(options.raw.then_some(ImageFormat::Raw)),
    )?;
    let found = super::find(session, disk).await?;
    let what = "exported as an image";
    session.client.refuse_bucket(&found, what).await?;
    session.client.refuse_share(&found, what).await?;
    let target = ImageTarget::open(path, options.force).with_context(|| cannot_write(path))?;
    let temporary_file = target.temporary();
    anyhow::ensure!(
        format == ImageFormat::Raw || temporary_file.is_some(),
        "only a raw image can go to a device or a pipe"
    );
    let mut warnings = Vec::from_iter((found.policy.encryption != Encryption::None).then(|| {
        format!(
            "{disk} is encrypted, but its image is plaintext; `hedgerow backup` keeps it encrypted"
        )
    }));
    let block_size = found.policy.block_size;
    warnings.extend((format != ImageFormat::Raw && block_size != 512).then(|| {
        format!(
            "{disk} has blocks of {block_size} bytes, which the image does not record: a guest \
             finds its partitions only if it is given that size"
        )
    }));
    if !warnings.is_empty() && !session.options.json {
        eprintln!("{}", render::warnings(&warnings).trim_start());
    }
    process::catch_stop_signals();
    let snapshot = match name {
        Some(name) => snapshot::find(session, disk, name).await?,
        None => {
            let taking = session.client.create_temporary_snapshot(disk, "export");
            session.wait("taking a snapshot", taking).await?
        }
    };
    let (source, to) = ((&snapshot, options.skip_lost), (target, path, format));
    let copying = export(session, source, to, &mut warnings);
    let copied = process::unless_stopped(copying).await;
    if let Some(file) = temporary_file.filter(|_| copied.is_err()) {
        // After Ctrl-C the process may end before the thread that holds the target drops it.
        std::fs::remove_file(file).ok();
    }
    if name.is_none() {
        delete_temporary(session, &snapshot).await;
    }
    let is_broken_pipe = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    if copied
        .as_ref()
        .is_err_and(|error| error.downcast_ref().is_some_and(is_broken_pipe))
    {
        std::process::exit(EXIT_PIPE);
    }
    report(
        session,
        &options,
        (copied?, snapshot.size_bytes, format),
        &warnings,
    );
    Ok(())
}

fn report(
    session: &Session,
    options: &ExportDisk,
    (data_bytes, size_bytes, format): (u64, u64, ImageFormat),
    warnings: &[String],
) {
    let (disk, name) = (&options.source.disk, &options.source.snapshot);
    let path = options.file.as_path();
    let summary = match session.options.json {
        true => render::json(&json!({
            "disk": disk, "snapshot": name, "file": path.to_string_lossy(), "format": format.name(),
            "size_bytes": size_bytes, "data_bytes": data_bytes, "warnings": warnings,
        })),
        false => {
            let (size, data) = (ByteCount(size_bytes), ByteCount(data_bytes));
            format!("Exported {size}, of which {data} is data.")
        }
    };
    // Only a file is certainly not standard output, which `/dev/stdout` also names.
    match path != Path::new("-") && path.is_file() && session.options.json {
        true => say!("{summary}"),
        false => eprintln!("{summary}"),
    }
}

/// The `chosen` format, or that of the name. Refuses a name that promises a format which it lacks.
fn format_of(path: &Path, chosen: Option<ImageFormat>) -> anyhow::Result<ImageFormat> {
    if let Some(format) = chosen.or_else(|| ImageFormat::of_name(path)) {
        return Ok(format);
    }
    let ending = path.extension().unwrap_or_default().to_string_lossy();
    anyhow::ensure!(
        !(OTHER_FORMATS.split(' ')).any(|other| other.eq_ignore_ascii_case(&ending)),
        "an export is a raw, qcow2, VMDK or VHDX image, not a .{ending} file: export to one of \
         those, and convert or compress that. --raw writes the raw image to {} anyway",
        path.display()
    );
    Ok(ImageFormat::Raw)
}

/// Returns how many bytes are not zeros. What it `skips` gets a warning.
async fn export(
    session: &Session,
    (snapshot, skips): (&Snapshot, bool),
    (target, path, format): (ImageTarget, &Path, ImageFormat),
    warnings: &mut Vec<String>,
) -> anyhow::Result<u64> {
    let lost = match skips {
        true => Some(lost_ranges(session, snapshot, warnings).await?),
        false => None,
    };
    let (data_bytes, corrupt_bytes) = match target.temporary() {
        Some(file) if format != ImageFormat::Raw => {
            let counts =
                image_encoder::encode(session, (snapshot, lost), format, (&file, path)).await?;
            on_target(session, (target, path), |it| it.finish().map(|()| 0)).await?;
            counts
        }
        _ => copy(session, (snapshot, lost.as_deref()), target, path).await?,
    };
    warn_of_zeros(session, (corrupt_bytes, "corrupt"), warnings);
    Ok(data_bytes)
}

/// The ranges that are marked as lost. They get a warning.
async fn lost_ranges(
    session: &Session,
    snapshot: &Snapshot,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Vec<DamagedBytes>> {
    let label = snapshot.label();
    let listing = session.client.lost_ranges(&label);
    let lost = session.wait("looking for lost ranges", listing).await?;
    let bytes = (lost.iter().map(|range| range.length)).fold(0, u64::saturating_add);
    warn_of_zeros(session, (bytes, "lost"), warnings);
    Ok(lost)
}

fn warn_of_zeros(session: &Session, (bytes, state): (u64, &str), warnings: &mut Vec<String>) {
    if bytes > 0 {
        let bytes = ByteCount(bytes);
        warnings.push(format!("{bytes} is {state}, and zeros in the image"));
        if !session.options.json {
            crate::confirm::warn(&warnings[warnings.len() - 1..]);
        }
    }
}

/// Returns how many bytes are not zeros, and how many were corrupt. Without `lost` it skips nothing.
async fn copy(
    session: &Session,
    (snapshot, lost): (&Snapshot, Option<&[DamagedBytes]>),
    mut target: ImageTarget,
    path: &Path,
) -> anyhow::Result<(u64, u64)> {
    let corrupt_bytes = Cell::new(0);
    let count = |(extent, bytes)| {
        corrupt_bytes.set(corrupt_bytes.get() + bytes);
        extent
    };
    let (position, data_bytes, size) = (Cell::new(0), Cell::new(0), snapshot.size_bytes);
    target.begin(size).with_context(|| cannot_write(path))?;
    let copying = async {
        let mut extents = match lost {
            Some(lost) => (session.client.salvage_data(snapshot, lost).map_ok(count)).boxed_local(),
            None => session.client.read_data(snapshot, 0..size).boxed_local(),
        };
        loop {
            let extent = extents.try_next().await?;
            let hole_end = extent.as_ref().map_or(size, |extent| extent.offset);
            let mut number;
            while position.get() < hole_end {
                let fill = move |target: &mut ImageTarget| target.fill(hole_end, FILL_BYTES);
                (target, number) = on_target(session, (target, path), fill).await?;
                position.set(number);
            }
            let Some(extent) = extent else { break };
            position.set(extent.end());
            let write = move |target: &mut ImageTarget| target.write(&extent);
            (target, number) = on_target(session, (target, path), write).await?;
            data_bytes.set(data_bytes.get() + number);
        }
        on_target(session, (target, path), |target| {
            target.finish().map(|()| 0)
        })
        .await
    };
    let line = || progress::copied("exporting", position.get(), size, data_bytes.get());
    session.show(line, copying).await?;
    Ok((data_bytes.get(), corrupt_bytes.get()))
}

async fn delete_temporary(session: &Session, snapshot: &Snapshot) {
    let deleting = session.client.delete_snapshot(snapshot, false);
    if let Err(error) = session
        .wait("deleting the temporary snapshot", deleting)
        .await
    {
        let (label, expiry) = (
            snapshot.label(),
            snapshot.expires_at.as_deref().unwrap_or("-"),
        );
        let warning = format!("the temporary snapshot {label} may stay until {expiry}: {error}");
        eprintln!("{}", render::warnings(&[warning]).trim_start());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_promises_another_format_needs_raw() {
        for name in ["out.vhd", "vm/OUT.VDI", "db.raw.zst", "db.tar", "db.ova"] {
            let refusal = format_of(Path::new(name), None).unwrap_err();
            assert!(refusal.to_string().contains("--raw"), "{refusal}");
            format_of(Path::new(name), Some(ImageFormat::Raw)).unwrap();
        }
        let named = format_of(Path::new("vm/OUT.VMDK"), None);
        assert_eq!(named.unwrap(), ImageFormat::Vmdk);
        for name in [
            "db.raw",
            "db.img",
            "db",
            "-",
            "/dev/sdb",
            "a.qcow2/db",
            "db.qcow2.raw",
        ] {
            assert_eq!(format_of(Path::new(name), None).unwrap(), ImageFormat::Raw);
        }
    }
}
