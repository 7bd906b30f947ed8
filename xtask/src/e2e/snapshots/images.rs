//! `disk import` and `disk export`, of an image that is nearly all holes and ends within a block.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::ensure;

use super::{MIB, Site};
use crate::cluster::CONVERGE_TIMEOUT;
use crate::e2e::image;
use crate::run::{collected, expected, limited};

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

    decodes(site, folder)?;
    streams(site, folder)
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
        "qemu-img convert -O vmdk -o subformat=monolithicFlat small pair.vmdk",
        "touch small.ovf",
        "tar cf small.ova small.ovf small.vmdk",
    ] {
        run(line)?;
    }
    for name in [
        "small.qcow2.xz",
        "small.vmdk",
        "small.vhdx",
        "small.vdi",
        "small.gz",
        "small.ova",
        "pair.vmdk",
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

/// Standard input and URLs are decoded like files, and a cut download leaves no disk.
fn streams(site: &Site, folder: &Path) -> anyhow::Result<()> {
    let import = |argument: &str, name: &str| {
        let mut command = site.dev.command(&["disk", "import", argument, name]);
        command.env("no_proxy", "*").current_dir(folder);
        command
    };
    let url = |name, missing_bytes| serve_once(std::fs::read(folder.join(name))?, missing_bytes);
    let shared = "disk import - piped --chap-user a --chap-secret-file -";
    site.refuses(shared, "cannot carry both")?;
    let input = File::open(folder.join("small.gz"))?;
    let piped = import("-", "piped").stdin(input).output()?;
    ensure!(piped.status.success(), "{piped:?}");
    expected(&mut import(&url("small.ova", 0)?, "downloaded"))?;
    for name in ["piped", "downloaded"] {
        let mut command = limited(CONVERGE_TIMEOUT, "qemu-img");
        command.args(["compare", "-f", "raw", "-F", "raw", &site.nbd(name)]);
        expected(command.arg(folder.join("small")))?;
    }
    for (url, cause) in [
        (url("small", 1)?, "curl failed"),
        (url("pair.vmdk", 0)?, "it is a VMDK descriptor"),
    ] {
        let refusal = collected(&mut import(&url, "refused"))?.text;
        ensure!(refusal.contains(cause), "{refusal}");
        site.refuses("disk show refused", "\"not_found\"")?;
    }
    Ok(())
}

/// The URL of a server that answers one request with `body`, and announces `missing_bytes` more.
fn serve_once(body: Vec<u8>, missing_bytes: usize) -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/image", listener.local_addr()?);
    std::thread::spawn(move || -> io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        let request = BufReader::new(&stream).lines().map_while(Result::ok);
        request.take_while(|line| !line.is_empty()).for_each(drop);
        let length = body.len() + missing_bytes;
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"
        )?;
        stream.write_all(&body)
    });
    Ok(url)
}
