//! NBD with clients that we did not write: libnbd's tools, qemu and fio, beside iSCSI on one disk.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::{image, qemu, step};
use crate::cluster::{CONVERGE_TIMEOUT, Dev, DevStart, START_TIMEOUT, free_ports};
use crate::run::{Background, expected, limited};

/// The disk `demo` is as large as the image, so that whole disks can be compared.
const DISK_BYTES: u64 = 64 << 20;
const MIB: u64 = 1 << 20;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let image = step("make a file system", || {
        image::make_small(folder, DISK_BYTES)
    })?;
    let data = folder.join("data");
    let ports = free_ports(2)?;
    let mut start = DevStart::new(&data, ports[0]);
    let address = format!("127.0.0.1:{}", ports[1]);
    start.arguments = vec![
        format!("--disk-size={DISK_BYTES}"),
        format!("--nbd={address}"),
    ];
    let (mut dev, nbd) = step("start hedgerow dev", || started(&start))?;
    ensure!(
        nbd == format!("nbd://{address}/demo"),
        "the NBD URL is {nbd}"
    );
    step("nbdinfo lists the export", || list(&address))?;
    step("nbdcopy the image; read it over NBD and iSCSI", || {
        nbdcopy(&image.to_string_lossy(), &nbd)?;
        compare(&image, &[&nbd, &dev.url])
    })?;

    step("kill -9, start without --nbd", || {
        dev.process.kill()?;
        start.arguments.clear();
        let (again, url) = started(&start)?;
        dev = again;
        ensure!(url == nbd, "the URL changed from {nbd} to {url}");
        Ok(())
    })?;
    step("both read the same sound file system", || {
        compare(&image, &[&nbd, &dev.url])?;
        let back = folder.join("back");
        nbdcopy(&nbd, &back.to_string_lossy())?;
        qemu::same(&image, &back)?;
        image::check(&back)
    })?;

    step("holes show over both", || holes(&nbd, &dev.url))?;
    step("both at once stay coherent", || {
        coherent(folder, &nbd, &dev.url)
    })?;
    step("a malformed request ends its connection only", || {
        malformed(&address, &nbd)
    })?;
    for block_size in [512, 4096, 65536] {
        let text = format!("an image of odd length onto blocks of {block_size} bytes");
        step(&text, || odd_image(folder, &dev, &address, block_size))?;
    }
    step("Ctrl-C", || dev.interrupt())?;
    Ok("equal over NBD and iSCSI after kill -9".to_owned())
}

/// `hedgerow dev`, and the NBD URL that it prints.
fn started(start: &DevStart<'_>) -> anyhow::Result<(Dev, String)> {
    let mut dev = start.start()?;
    let url = dev.process.wait_line("also NBD", START_TIMEOUT)?;
    Ok((dev, url))
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    expected(limited(CONVERGE_TIMEOUT, program).args(arguments))
}

fn json_of(program: &str, arguments: &[&str]) -> anyhow::Result<Value> {
    let text = run(program, arguments)?;
    serde_json::from_str(&text).with_context(|| format!("{program}: {text}"))
}

/// nbdcopy opens no more connections than it has threads.
fn nbdcopy(from: &str, to: &str) -> anyhow::Result<()> {
    run(
        "nbdcopy",
        &["--connections=4", "--threads=4", "--flush", from, to],
    )
    .map(drop)
}

/// Beyond the image's end a disk must read as zeros.
fn compare(image: &Path, urls: &[&str]) -> anyhow::Result<()> {
    let image = image.to_string_lossy();
    for url in urls {
        run(
            "qemu-img",
            &["compare", "-f", "raw", "-F", "raw", &image, url],
        )?;
    }
    Ok(())
}

fn list(address: &str) -> anyhow::Result<()> {
    let list = json_of(
        "nbdinfo",
        &["--list", "--json", &format!("nbd://{address}")],
    )?;
    let export = &list["exports"][0];
    let abilities = [
        "flush",
        "fua",
        "trim",
        "zero",
        "fast_zero",
        "multi_conn",
        "df",
    ];
    let good = list["protocol"] == "newstyle-fixed"
        && export["export-name"] == "demo"
        && export["export-size"] == DISK_BYTES
        && export["contexts"] == json!(["base:allocation"])
        && abilities
            .iter()
            .all(|name| export[format!("can_{name}")] == true);
    ensure!(good, "a field is missing or wrong: {list}");
    Ok(())
}

/// Each protocol writes and punches; both then report exactly the same data ranges.
fn holes(nbd: &str, iscsi: &str) -> anyhow::Result<()> {
    qemu::io(
        nbd,
        &["discard 0 64M", "write -P 1 8M 3M", "write -P 2 32M 3M"],
    )?;
    qemu::io(iscsi, &["write -P 3 48M 1M", "discard 9M 1M"])?;
    qemu::io(
        nbd,
        &["write -z -u 33M 1M", "read -P 0 33M 1M", "read -P 0 9M 1M"],
    )?;
    for url in [nbd, iscsi] {
        let map = json_of("qemu-img", &["map", "-f", "raw", "--output=json", url])?;
        let extents = map.as_array().context("a list of extents")?.iter();
        let data = extents.filter(|extent| extent["data"] == true);
        let data: Vec<Value> = data
            .map(|one| json!([one["start"], one["length"]]))
            .collect();
        let written = [8, 10, 32, 34, 48].map(|start| json!([start * MIB, MIB]));
        ensure!(data == written, "{url}: {map}");
    }
    Ok(())
}

/// qemu-io with a connection that stays open between commands.
struct Session(Background);

impl Session {
    fn open(url: &str) -> anyhow::Result<Self> {
        let mut command = std::process::Command::new("qemu-io");
        command.args(["-f", "raw", url]);
        Ok(Self(Background::start_talking("qemu-io", &mut command)?))
    }

    /// Sends one command. The line that has an offset in it reports either success or a mismatch.
    fn io(&mut self, command: &str, offset: u64, length: u64) -> anyhow::Result<()> {
        self.0.say(&format!("{command} {offset} {length}"))?;
        let rest = self.0.wait_line(" at offset ", CONVERGE_TIMEOUT)?;
        ensure!(
            rest == offset.to_string(),
            "{command}: wrong data at offset {rest}"
        );
        Ok(())
    }
}

/// While fio writes and verifies the upper half, two open sessions take turns on the same blocks.
fn coherent(folder: &Path, nbd: &str, iscsi: &str) -> anyhow::Result<()> {
    let mut command = std::process::Command::new("fio");
    command.current_dir(folder).args([
        "--name=verify",
        "--ioengine=nbd",
        &format!("--uri={nbd}"),
        "--rw=randwrite",
        "--bsrange=512-64k",
        "--iodepth=16",
        "--numjobs=2",
        "--offset=32m",
        "--offset_increment=16m",
        "--size=8m",
        "--verify=crc32c",
        "--verify_fatal=1",
    ]);
    let mut fio = Background::start("fio", &mut command)?;
    let mut sessions = [Session::open(nbd)?, Session::open(iscsi)?];
    for round in 1..=40 {
        let [writer, reader] = &mut sessions;
        writer.io(&format!("write -P {round}"), MIB, 8192)?;
        reader.io(&format!("read -P {round}"), MIB, 8192)?;
        sessions.swap(0, 1);
    }
    fio.finish(CONVERGE_TIMEOUT)
}

fn malformed(address: &str, nbd: &str) -> anyhow::Result<()> {
    let mut bystander = Session::open(nbd)?;
    bystander.io("write -P 7", 0, 512)?;
    let oversized_write = [&b"\x25\x60\x95\x13\0\0\0\x01"[..], &[0; 16], &[0xff; 4]].concat();
    for request in [&[0xff; 28][..], &oversized_write] {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        stream.read_exact(&mut [0; 18])?;
        // Fixed newstyle without padding, then NBD_OPT_EXPORT_NAME, which returns size and flags.
        stream.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\x04demo")?;
        stream.read_exact(&mut [0; 10])?;
        stream.write_all(request)?;
        match stream.read(&mut [0]) {
            Ok(0) => {}
            Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
            other => bail!("the connection was not closed: {other:?}"),
        }
        bystander.io("read -P 7", 0, 512)?;
    }
    Ok(())
}

/// Data and zeros alternate within blocks, and the end is inside a sector.
fn odd_image(folder: &Path, dev: &Dev, address: &str, block_size: u32) -> anyhow::Result<()> {
    let name = format!("blocks-{block_size}");
    dev.ask(&[
        "disk",
        "create",
        &name,
        "4MiB",
        "--block-size",
        &block_size.to_string(),
    ])?;
    let url = format!("nbd://{address}/{name}");
    let path = folder.join("odd");
    for edition in [1, 2] {
        let mut bytes = image::noise(edition, 1_000_003);
        let gaps = bytes
            .chunks_mut(12 << 10)
            .skip(usize::try_from(edition)?)
            .step_by(3);
        gaps.for_each(|gap| gap.fill(0));
        std::fs::write(&path, bytes)?;
        match edition {
            1 => qemu::copy(&path, &url)?,
            _ => nbdcopy(&path.to_string_lossy(), &url)?,
        }
        compare(&path, &[&url])?;
    }
    parts_of_one_block(&url)
}

/// Sixteen writes to one block are in flight at once, and none undoes another.
fn parts_of_one_block(url: &str) -> anyhow::Result<()> {
    let parts =
        |verb| (1..=16).map(move |part| format!("{verb} -P {part} {} 30", 2 * MIB + 30 * part));
    let commands: Vec<String> = parts("aio_write")
        .chain(["aio_flush".into()])
        .chain(parts("read"))
        .collect();
    qemu::io(
        url,
        &commands.iter().map(String::as_str).collect::<Vec<_>>(),
    )
}
