//! Turns a file, a pipe or a download into a raw image, decoding it with the usual programs.
//!
//! Invariants: each result is a sparse temporary file without a name, so nothing is left behind; a
//! program gets no path but those of our open files; decoding stops at the [`ImageLimits`].

mod checksum;
mod descriptor;
mod download;
mod input;
mod ova;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context as _, bail, ensure};
use hedgerow_env::ByteCount;

use self::input::Input;
pub(super) use self::input::input_name;
use super::image_format::{Format, HEAD_BYTES, UNPACK};
use super::image_length::{self, CUT};
use super::image_limits::ImageLimits;

/// Zeros of this size become a hole.
const BLOCK_BYTES: usize = 64 << 10;
/// Of a program's error output.
const MESSAGE_BYTES_MAX: u64 = 1000;
/// `qemu-img info` prints about 1 kB.
const INFO_BYTES_MAX: u64 = 1 << 20;
const FORCE: &str = "--raw imports its bytes as they are";
const LONE_DESCRIPTOR: &str = "it is a VMDK descriptor, whose data is in other files: save it \
                               unpacked beside them, and import it from there";

/// Decodes one image. It blocks.
pub(super) struct Decoder {
    limits: ImageLimits,
    progress: Mutex<String>,
}

/// Returns how many bytes there were.
fn fill(reader: &mut impl Read, buffer: &mut Vec<u8>, length: usize) -> io::Result<usize> {
    buffer.clear();
    reader.take(length as u64).read_to_end(buffer)
}

fn format_of(mut file: &File) -> io::Result<Format> {
    let mut head = Vec::new();
    file.rewind()?;
    fill(&mut file, &mut head, HEAD_BYTES)?;
    file.rewind()?;
    Ok(Format::of(&head))
}

/// `/tmp` is often in memory.
fn directory() -> PathBuf {
    let given = std::env::var_os("TMPDIR").filter(|path| !path.is_empty());
    given.map_or_else(|| "/var/tmp".into(), PathBuf::from)
}

fn cannot_write() -> String {
    let directory = directory();
    let shown = directory.display();
    format!("cannot write a temporary file in {shown}; TMPDIR names another place")
}

fn temporary() -> anyhow::Result<File> {
    tempfile::tempfile_in(directory()).with_context(cannot_write)
}

/// How a child process opens a file of ours.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

fn progress_line(activity: &str, done_bytes: u64, size_bytes: Option<u64>) -> String {
    let done = ByteCount(done_bytes);
    match size_bytes.map(ByteCount) {
        Some(size) => format!("{activity}: {done} of {size}"),
        None => format!("{activity}: {done}"),
    }
}

fn qemu_img(arguments: &[&str], driver: &str, file: &File) -> Command {
    let mut command = Command::new("qemu-img");
    command.args(arguments).args(["-f", driver, &path_of(file)]);
    command.stdin(Stdio::null());
    command
}

impl Decoder {
    pub(super) fn new(limits: ImageLimits) -> Self {
        let progress = Mutex::new("reading the image".into());
        Self { limits, progress }
    }

    /// One line for people.
    pub(super) fn progress(&self) -> String {
        (self.progress.lock().expect("no panic under this lock")).clone()
    }

    fn show(&self, line: String) {
        *self.progress.lock().expect("no panic under this lock") = line;
    }

    /// The raw image that `argument` names, or a raw copy. With it, the formats that were decoded.
    pub(super) fn open(
        &self,
        argument: &Path,
        is_raw: bool,
    ) -> anyhow::Result<(File, Vec<&'static str>)> {
        let (file, directory) = match Input::open(argument)? {
            Input::File(file, directory) => {
                let name = argument.file_name().unwrap_or_default().to_string_lossy();
                self.check_beside(&file, directory, &name)?;
                (file, Some(directory))
            }
            Input::Url(url) => (self.download(url)?, None),
            Input::Pipe(pipe) => {
                let file = temporary()?;
                let line = |done_bytes| progress_line("reading the pipe", done_bytes, None);
                self.append(pipe, &file, line)?;
                (file, None)
            }
        };
        match is_raw {
            true => Ok((file, Vec::new())),
            false => self.decode(file, directory),
        }
    }

    /// `directory` is where the user keeps `file`. A temporary copy has none.
    fn decode(
        &self,
        mut file: File,
        directory: Option<&Path>,
    ) -> anyhow::Result<(File, Vec<&'static str>)> {
        // A guest may have written any header to a device, and may change it after the check.
        ensure!(
            file.metadata()?.is_file() || format_of(&file)? == Format::Raw,
            "it is a device that does not begin like a raw image: copy it to a file; {FORCE}"
        );
        if let (Format::Descriptor, Some(directory)) = (format_of(&file)?, directory) {
            return Ok((self.join_extents(&file, directory)?, vec!["vmdk"]));
        }
        let mut formats = Vec::new();
        file = self.uncompressed(file, &mut formats)?;
        if format_of(&file)? == Format::Tar {
            file = self.unpack_ova(&file)?;
            formats.push("ova");
            file = self.uncompressed(file, &mut formats)?;
        }
        match format_of(&file)? {
            Format::Raw => {}
            Format::Virtual(driver) => {
                self.limits.check_size(self.virtual_size(&file, driver)?)?;
                self.check(&file, driver)?;
                file = self.convert(&file, driver)?;
                formats.push(driver);
            }
            Format::Compressed(_) => bail!("it is compressed twice: decompress it once; {FORCE}"),
            Format::Tar => bail!("{UNPACK}; {FORCE}"),
            Format::Descriptor => bail!(LONE_DESCRIPTOR),
            Format::Refused(reason) => bail!("{reason}; {FORCE}"),
        }
        Ok((file, formats))
    }

    /// Runs `command` to its end, and gives its output to `read`.
    fn run(
        &self,
        command: &mut Command,
        read: impl FnOnce(ChildStdout) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let program = command.get_program().to_string_lossy().into_owned();
        let mut errors = temporary()?;
        command.stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let mut child: Child = (command.spawn())
            .with_context(|| format!("it needs the program {program}, which cannot be run"))?;
        let outcome = read(child.stdout.take().expect("it is piped"));
        if outcome.is_err() {
            child.kill()?;
        }
        let status = child.wait()?;
        outcome?;
        let mut message = Vec::new();
        errors.rewind()?;
        errors.take(MESSAGE_BYTES_MAX).read_to_end(&mut message)?;
        let message = String::from_utf8_lossy(&message);
        ensure!(status.success(), "{program} failed: {}", message.trim());
        Ok(())
    }

    /// `file`, or a decompressed copy, in which case the compression is added to `formats`.
    fn uncompressed(&self, file: File, formats: &mut Vec<&'static str>) -> anyhow::Result<File> {
        let Format::Compressed(program) = format_of(&file)? else {
            return Ok(file);
        };
        formats.push(program);
        let (raw, size) = (temporary()?, file.metadata()?.len());
        let line = |_| {
            // The program shares the file's position.
            let percent = (&file).stream_position().unwrap_or(0) / size.div_ceil(100).max(1);
            format!("decompressing with {program}: {percent} %")
        };
        let mut command = Command::new(program);
        self.run(command.arg("-dc").stdin(file.try_clone()?), |mut output| {
            let mut head = Vec::new();
            fill(&mut output, &mut head, HEAD_BYTES)?;
            if let Format::Refused(reason) = Format::of(&head) {
                bail!("{reason}; {FORCE}");
            }
            self.append(head.chain(output), &raw, line).map(drop)
        })?;
        Ok(raw)
    }

    /// Appends `data` to the temporary file `raw`, and returns its length in bytes. `line` turns
    /// the file's length into the progress line.
    fn append(
        &self,
        mut data: impl Read,
        raw: &File,
        line: impl Fn(u64) -> String,
    ) -> anyhow::Result<u64> {
        let start = raw.metadata()?.len();
        let (mut block, mut offset) = (Vec::new(), start);
        while fill(&mut data, &mut block, BLOCK_BYTES)? > 0 {
            if !hedgerow_backup::is_zero(&block) {
                (raw.write_all_at(&block, offset)).with_context(cannot_write)?;
                self.check_room(raw)?;
            }
            offset += block.len() as u64;
            self.limits.check_size(offset)?;
            self.show(line(offset));
        }
        raw.set_len(offset).with_context(cannot_write)?;
        Ok(offset - start)
    }

    /// Fails once the temporary file `raw` is too large for the cluster or for its directory.
    fn check_room(&self, raw: &File) -> anyhow::Result<()> {
        let data_bytes = raw.metadata()?.blocks().saturating_mul(512);
        self.limits.check_data(data_bytes)?;
        let space = rustix::fs::fstatvfs(raw)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        // A file system without a size reports no free blocks either.
        let is_full = space.f_blocks > 0 && ImageLimits::fills_directory(data_bytes, free_bytes);
        ensure!(!is_full, "out of space: {}", cannot_write());
        Ok(())
    }

    fn virtual_size(&self, file: &File, driver: &str) -> anyhow::Result<u64> {
        let mut info = Vec::new();
        let mut command = qemu_img(&["info", "--output=json"], driver, file);
        self.run(&mut command, |output| {
            output.take(INFO_BYTES_MAX).read_to_end(&mut info)?;
            Ok(())
        })?;
        let info: serde_json::Value = serde_json::from_slice(&info)?;
        (info["virtual-size"].as_u64()).context("qemu-img does not report its size")
    }

    /// Refuses an image that would convert with zeros in place of missing data.
    fn check(&self, file: &File, driver: &str) -> anyhow::Result<()> {
        // Consistent; leaked clusters, which lose no data; a format without a check (qemu-img(1)).
        const HARMLESS: [i32; 3] = [0, 3, 63];
        self.show(format!("checking the {driver} image"));
        let mut command = qemu_img(&["check", "-q"], driver, file);
        let code = command.stderr(Stdio::null()).status()?.code();
        ensure!(
            code.is_some_and(|code| HARMLESS.contains(&code)),
            "{CUT}: `qemu-img check` has the details"
        );
        if driver == "qcow2" {
            image_length::check_qcow2(file)?;
        }
        let file_bytes = file.metadata()?.len();
        let mut command = qemu_img(&["map", "--output=json"], driver, file);
        self.run(&mut command, |map| {
            image_length::check_map(BufReader::new(map), file_bytes)
        })
    }

    fn convert(&self, file: &File, driver: &str) -> anyhow::Result<File> {
        let raw = temporary()?;
        let mut command = qemu_img(&["convert", "-p", "-O", "raw"], driver, file);
        self.run(command.arg(path_of(&raw)), |output| {
            // Each report is like "    (12.34/100%)\r".
            for report in BufReader::new(output).split(b'\r') {
                self.check_room(&raw)?;
                let report = String::from_utf8_lossy(&report?).into_owned();
                if let Some((percent, _)) = report.trim_start_matches([' ', '(']).split_once('.') {
                    self.show(format!("converting from {driver}: {percent} %"));
                }
            }
            Ok(())
        })?;
        Ok(raw)
    }
}
