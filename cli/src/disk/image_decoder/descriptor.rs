//! Joins the flat extents that a VMDK descriptor lists.
//!
//! Invariants: only regular files called `*.vmdk` in the descriptor's directory are read, and never
//! through a symbolic link; an extent is raw data, whatever header a guest wrote to it; `qemu-img`
//! never sees the descriptor, so no second parser can find other files in it.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};

use super::{CUT, Decoder, fill, progress_line};

/// Enough for a disk of 62 TiB, VMware's largest, in extents of 2 GiB.
const DESCRIPTOR_BYTES_MAX: usize = 4 << 20;
const SECTOR_BYTES: u64 = 512;
const CONVERT: &str = "If you trust the image, convert it with `qemu-img convert -O raw`";

/// A line like `RW 2048 FLAT "disk-flat.vmdk" 0`.
struct FlatExtent<'a> {
    name: &'a str,
    /// In the extent's file.
    offset_bytes: u64,
    size_bytes: u64,
}

impl Decoder {
    pub(super) fn join_extents(
        &self,
        mut descriptor: &File,
        directory: &Path,
    ) -> anyhow::Result<File> {
        let mut text = Vec::new();
        let length = fill(&mut descriptor, &mut text, DESCRIPTOR_BYTES_MAX + 1)?;
        ensure!(
            length <= DESCRIPTOR_BYTES_MAX,
            "it is too long for a VMDK descriptor"
        );
        let text = hedgerow_env::text::decode_lossy(&text);
        let extents = parse(&text)?;
        let sizes = extents.iter().map(|extent| extent.size_bytes);
        let size_bytes = sizes.fold(0, u64::saturating_add);
        self.limits.check_size(size_bytes)?;
        // Every extent is checked before the first is copied.
        for extent in &extents {
            let file = extent.open(directory)?;
            self.check_beside(&file, directory, extent.name)?;
            if extents.len() == 1 && file.metadata()?.len() == size_bytes {
                return Ok(file);
            }
        }
        let raw = super::temporary()?;
        let line = |done_bytes| progress_line("joining the extents", done_bytes, Some(size_bytes));
        for extent in &extents {
            let data = extent.open(directory)?.take(extent.size_bytes);
            let is_whole = self.append(data, &raw, line)? == extent.size_bytes;
            ensure!(is_whole, "its extent {:?} has shrunk", extent.name);
        }
        Ok(raw)
    }
}

fn parse(descriptor: &str) -> anyhow::Result<Vec<FlatExtent<'_>>> {
    let mut extents = Vec::new();
    // VMware pads a descriptor to whole sectors.
    let lines = descriptor
        .trim_end_matches(['\0', '\n', ' '])
        .lines()
        .map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once('=').filter(|(key, _)| !key.contains('"')) {
            Some((key, _)) => ensure!(
                !key.trim().eq_ignore_ascii_case("parentFileNameHint"),
                "it names another file as its parent, which is never followed. {CONVERT}"
            ),
            None => match FlatExtent::parse(line) {
                Some(extent) => extents.push(extent),
                None => {
                    let line = format!("{line:.100}");
                    bail!("its line {line:?} is not a flat extent. {CONVERT}")
                }
            },
        }
    }
    ensure!(!extents.is_empty(), "{CUT}: it lists no extent");
    Ok(extents)
}

impl<'a> FlatExtent<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (fields, rest) = line.split_once('"')?;
        let (name, offset) = rest.split_once('"')?;
        let fields = Vec::from_iter(fields.split_whitespace());
        let ["RW" | "RDONLY", size, "FLAT" | "VMFS"] = fields[..] else {
            return None;
        };
        let bytes = |sectors: &str| sectors.parse::<u64>().ok()?.checked_mul(SECTOR_BYTES);
        Some(Self {
            name,
            offset_bytes: match offset.trim() {
                "" => 0,
                offset => bytes(offset)?,
            },
            size_bytes: bytes(size)?,
        })
    }

    /// The extent's file, positioned at the extent's data.
    fn open(&self, directory: &Path) -> anyhow::Result<File> {
        let name = self.name;
        let refusal =
            || format!("its extent {name:?} is not a plain .vmdk file beside it. {CONVERT}");
        // The extension keeps a descriptor in a home directory from naming the private files there.
        let is_beside = !name.contains('/') && name.to_ascii_lowercase().ends_with(".vmdk");
        ensure!(is_beside, refusal());
        // Without `O_NONBLOCK`, opening a FIFO would wait for a writer.
        let mut options = OpenOptions::new();
        options
            .read(true)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let mut file = match options.open(directory.join(name)) {
            Err(error) if error.raw_os_error() == Some(libc::ELOOP) => bail!(refusal()),
            opened => opened.with_context(|| format!("cannot open its extent {name:?}"))?,
        };
        let metadata = file.metadata()?;
        ensure!(metadata.is_file(), refusal());
        let (file_bytes, end) = (
            metadata.len(),
            self.offset_bytes.saturating_add(self.size_bytes),
        );
        ensure!(
            end <= file_bytes,
            "{CUT}: its extent {name:?} has {file_bytes} of {end} bytes"
        );
        file.seek(SeekFrom::Start(self.offset_bytes))?;
        Ok(file)
    }
}
