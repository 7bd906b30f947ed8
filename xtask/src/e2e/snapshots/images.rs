//! `disk import` and `disk export`, of an image that is nearly all holes and ends within a block.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::ensure;

use super::{CLIENT_TIMEOUT, MIB, Site};
use crate::e2e::image;
use crate::run::{expected, limited};

/// Two containers and a part of a block.
const IMAGE_BYTES: u64 = 2048 * MIB + 1000;
/// 5 MiB across the containers' border, and the last block.
const DATA_BYTES: u64 = 5 * MIB + 1024;

pub(super) fn tell(site: &Site, folder: &Path) -> anyhow::Result<()> {
    let name = |file| folder.join(file).to_string_lossy().into_owned();
    let (image, back, qcow2) = (name("in.raw"), name("out.raw"), name("in.qcow2"));
    let file = File::create(&image)?;
    file.write_all_at(&vec![0; 1 << 20], 0)?;
    file.write_all_at(&image::noise(1, 5 << 20), 1022 * MIB)?;
    file.write_all_at(b"end", IMAGE_BYTES - 3)?;
    let qemu_img =
        |arguments: &[&str]| expected(limited(CLIENT_TIMEOUT, "qemu-img").args(arguments));
    let compare = |other: &str| qemu_img(&["compare", "-f", "raw", "-F", "raw", &image, other]);

    let disk = &site.dev.ask(&["disk", "import", &image, "imported"])?["disk"];
    let is_right = disk["size_bytes"] == IMAGE_BYTES.next_multiple_of(512)
        && disk["used_bytes"] == DATA_BYTES
        && disk["description"] == "";
    ensure!(is_right, "{disk}");
    compare(&site.nbd("imported"))?;

    let export = ["disk", "export", "imported", &back];
    site.dev.ask(&export)?;
    compare(&back)?;
    let allocated = std::fs::metadata(&back)?.blocks() * 512;
    ensure!(
        allocated < DATA_BYTES + MIB,
        "the export takes {allocated} bytes"
    );
    let left = site.run("snapshot list imported")?;
    ensure!(
        left["snapshots"][0].is_null(),
        "the temporary snapshot stayed: {left}"
    );
    ensure!(
        site.dev.ask(&export).is_err(),
        "a file was overwritten without --force"
    );

    qemu_img(&["create", "-f", "qcow2", &qcow2, "1M"])?;
    let refusal = site.dev.ask(&["disk", "import", &qcow2, "wrong"]).err();
    ensure!(
        format!("{refusal:?}").contains("qemu-img convert"),
        "{refusal:?}"
    );
    site.refuses("disk show wrong", "\"not_found\"")
}
