//! `disk import` and `disk export`, of an image that is nearly all holes and ends within a block.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::ensure;

use super::{MIB, Site};
use crate::cluster::CONVERGE_TIMEOUT;
use crate::e2e::image;
use crate::run::{expected, limited};

/// Two containers and a part of a block.
const IMAGE_BYTES: u64 = 2048 * MIB + 1000;
/// 5 MiB across the containers' border, and the last block.
const DATA_BYTES: u64 = 5 * MIB + 1024;

pub(super) fn tell(site: &Site, folder: &Path) -> anyhow::Result<()> {
    let name = |file| folder.join(file).to_string_lossy().into_owned();
    let (image, back) = (name("in.raw"), name("out.raw"));
    let file = File::create(&image)?;
    file.write_all_at(&vec![0; 1 << 20], 0)?;
    file.write_all_at(&image::noise(1, 5 << 20), 1022 * MIB)?;
    file.write_all_at(b"end", IMAGE_BYTES - 3)?;
    let qemu_img =
        |arguments: &[&str]| expected(limited(CONVERGE_TIMEOUT, "qemu-img").args(arguments));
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

    decodes(site, folder)
}

/// Images as they are downloaded are decoded, unless they name another file or are archives.
fn decodes(site: &Site, folder: &Path) -> anyhow::Result<()> {
    let run = |line: &str| {
        let (program, arguments) = line.split_once(' ').expect("it has arguments");
        let mut command = limited(CONVERGE_TIMEOUT, program);
        expected(command.args(arguments.split(' ')).current_dir(folder))
    };
    let import = |name: &str| {
        let path = folder.join(name);
        (site.dev).ask(&["disk", "import", &path.to_string_lossy(), name])
    };
    File::create(folder.join("small"))?.write_all_at(&image::noise(2, 1 << 18), 3 << 18)?;
    for line in [
        "qemu-img convert -O qcow2 small small.qcow2",
        "qemu-img convert -O vmdk -o subformat=streamOptimized small small.vmdk",
        "qemu-img convert -O vhdx small small.vhdx",
        "qemu-img convert -O vmdk small small.sparse",
        "qemu-img convert -O vdi small small.vdi",
        "qemu-img create -f qcow2 vast 1P",
        "qemu-img create -f qcow2 -F raw -b small overlay",
        "xz -0k small.qcow2",
        "gzip -k small",
        "tar czf archive small",
    ] {
        run(line)?;
    }
    for name in [
        "small.qcow2.xz",
        "small.vmdk",
        "small.vhdx",
        "small.vdi",
        "small.gz",
    ] {
        import(name)?;
        let disk = site.nbd(name);
        run(&format!("qemu-img compare -f raw -F raw small {disk}"))?;
    }
    // `qemu-img check` accepts a file that ends within its last cluster.
    for kind in ["gz", "qcow2", "sparse", "vdi"] {
        let whole = std::fs::read(folder.join(format!("small.{kind}")))?;
        let cut = &whole[..whole.len() - 4096];
        std::fs::write(folder.join(format!("cut.{kind}")), cut)?;
    }
    // The name is checked before the file is opened.
    site.refuses("disk import absent small.gz", "\"exists\"")?;
    for (name, cause) in [
        ("overlay", "names another file"),
        ("archive", "it is an archive"),
        ("vast", "--max-size"),
        ("cut.gz", "gzip failed"),
        ("cut.qcow2", "cut short"),
        ("cut.sparse", "cut short"),
        ("cut.vdi", "cut short"),
    ] {
        let refusal = format!("{:?}", import(name).err());
        ensure!(refusal.contains(cause), "{name}: {refusal}");
        site.refuses(&format!("disk show {name}"), "\"not_found\"")?;
    }
    Ok(())
}
