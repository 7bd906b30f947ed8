//! Copies the one disk out of an OVA: a tar archive with an OVF descriptor (DMTF DSP0243).
//!
//! Invariant: a member's name is never used as a path, and a link is never followed.
//! Does not: read the OVF descriptor, or verify the manifest's signature.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use anyhow::{Context as _, bail, ensure};

use super::checksum::{MANIFEST_BYTES_MAX, base_name, is_manifest, manifest_line};
use super::{CUT, Decoder, FORCE, progress_line};
use crate::disk::image_format::UNPACK;

/// A disk's name has one of these after a dot. More may follow, as in `disk.vmdk.gz`.
const DISK_EXTENSIONS: [&str; 7] = ["vmdk", "qcow2", "vhd", "vhdx", "vdi", "img", "raw"];
/// Of all headers and long names, which `tar` reads into memory. An OVA's few members need 10 KiB.
const HEADERS_BYTES_MAX: u64 = 256 << 10;

struct Member {
    name: String,
    /// Whether the archive holds its bytes as they are, unlike those of a link or a sparse file.
    is_plain: bool,
    offset_bytes: u64,
    size_bytes: u64,
}

impl Member {
    /// A large file may be split into chunks, whose names end in nine digits.
    fn is_chunk(&self) -> bool {
        let end = self.name.rsplit('.').next().unwrap_or_default();
        end.len() == 9 && end.bytes().all(|byte| byte.is_ascii_digit())
    }

    fn is_disk(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        let name = name.rsplit('/').next().unwrap_or_default();
        // macOS stores a file's attributes in a member `._NAME`.
        let is_metadata = name.starts_with("._")
            || [".ovf", ".mf", ".cert"]
                .iter()
                .any(|end| name.ends_with(end));
        let mut extensions = name.split('.').skip(1);
        !is_metadata && extensions.any(|extension| DISK_EXTENSIONS.contains(&extension))
    }
}

impl Decoder {
    pub(super) fn unpack_ova(&self, mut archive: &File) -> anyhow::Result<File> {
        let members = members(archive);
        let members = members.with_context(|| format!("cannot list the archive; {FORCE}"))?;
        let archive_bytes = archive.metadata()?.len();
        for member in members.iter().filter(|member| member.is_plain) {
            let is_whole = member.offset_bytes.saturating_add(member.size_bytes) <= archive_bytes;
            ensure!(is_whole, "{CUT}: it ends within {:?}", member.name);
        }
        let (disk, image) = (only_disk(&members)?, super::temporary()?);
        for manifest in members.iter().filter(|it| is_manifest(&it.name)) {
            self.check_members(archive, manifest, &members, disk)?;
        }
        archive.seek(SeekFrom::Start(disk.offset_bytes))?;
        let line = |done_bytes| progress_line("unpacking", done_bytes, Some(disk.size_bytes));
        let copied_bytes = self.append(archive.take(disk.size_bytes), &image, line)?;
        ensure!(copied_bytes == disk.size_bytes, "the file has shrunk");
        Ok(image)
    }

    /// Checks each of the `members` that `manifest` lists. The `disk` must be among them.
    fn check_members(
        &self,
        mut archive: &File,
        manifest: &Member,
        members: &[Member],
        disk: &Member,
    ) -> anyhow::Result<()> {
        let is_readable = manifest.is_plain && manifest.size_bytes <= MANIFEST_BYTES_MAX;
        ensure!(is_readable, "its manifest is not a small, plain file");
        let mut text = Vec::new();
        archive.seek(SeekFrom::Start(manifest.offset_bytes))?;
        archive.take(manifest.size_bytes).read_to_end(&mut text)?;
        let text = hedgerow_env::text::decode_lossy(&text);
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let listed = lines
            .map(manifest_line)
            .collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(
            listed
                .iter()
                .any(|(name, _)| *name == base_name(&disk.name)),
            "its manifest has no checksum for {:?}. If you trust that disk, unpack it with `tar \
             -xf`, and import it",
            disk.name
        );
        for member in members {
            let range = member.offset_bytes..member.offset_bytes.saturating_add(member.size_bytes);
            let own = listed.iter().filter(|it| it.0 == base_name(&member.name));
            for (name, expected) in own {
                ensure!(
                    self.has_checksum(archive, range.clone(), expected)?,
                    "{name:?} does not have the checksum in the OVA's manifest: the OVA is damaged \
                     or was changed, so fetch it again"
                );
            }
        }
        Ok(())
    }
}

fn only_disk(members: &[Member]) -> anyhow::Result<&Member> {
    let is_ovf = |member: &Member| member.name.to_ascii_lowercase().ends_with(".ovf");
    ensure!(members.iter().any(is_ovf), "{UNPACK}; {FORCE}");
    let disks = Vec::from_iter(members.iter().filter(|member| member.is_disk()));
    let names = Vec::from_iter(disks.iter().map(|disk| format!("{:?}", disk.name))).join(", ");
    match disks[..] {
        _ if disks.iter().any(|disk| disk.is_chunk()) => bail!(
            "the OVA splits a disk into chunks: {names}. Unpack it with `tar -xf`, join the chunks \
             with `cat`, and import the result"
        ),
        [disk] if disk.is_plain => Ok(disk),
        [_] => bail!("the OVA's disk {names} is not stored as a plain file"),
        [] => bail!("no file in the OVA is named like a disk image: `tar -tf` lists its files"),
        _ => bail!(
            "the OVA has {} disks: {names}. Unpack it with `tar -xf`, and import each disk",
            disks.len()
        ),
    }
}

fn members(file: &File) -> io::Result<Vec<Member>> {
    let mut archive = tar::Archive::new(HeaderReader(file.take(HEADERS_BYTES_MAX)));
    let mut members = Vec::new();
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        members.push(Member {
            // In the pax format a sparse file has the type of a plain one, and this in its name.
            is_plain: entry.header().entry_type().is_file() && !name.contains("GNUSparseFile."),
            name,
            offset_bytes: entry.raw_file_position(),
            size_bytes: entry.size(),
        });
    }
    Ok(members)
}

/// Limits the bytes that are read from a file, but not those that are skipped.
struct HeaderReader<'a>(io::Take<&'a File>);

impl Read for HeaderReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.limit() {
            0 => Err(io::Error::other("it has too many files for an OVA")),
            _ => self.0.read(buffer),
        }
    }
}

impl Seek for HeaderReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.get_mut().seek(position)
    }
}
