//! Turns a compressed file or a virtual disk's file into a raw image, with the usual programs.
//!
//! Invariants: each result is a sparse temporary file without a name, so nothing is left behind; a
//! program gets no path but those of our open files.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context as _, bail, ensure};

use super::image_format::{Format, HEAD_BYTES};

/// Zeros of this size become a hole.
const BLOCK_BYTES: usize = 64 << 10;
/// Of a program's error output.
const MESSAGE_BYTES_MAX: u64 = 1000;
const FORCE: &str = "--raw imports its bytes as they are";

/// Decodes one image. It blocks.
pub(super) struct Decoder {
    /// Makes the names of its files unique.
    nonce: u64,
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

/// How a child process opens a file of ours.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

impl Decoder {
    pub(super) fn new(nonce: u64) -> Self {
        let progress = Mutex::new("reading the image".into());
        Self { nonce, progress }
    }

    /// One line for people.
    pub(super) fn progress(&self) -> String {
        (self.progress.lock().expect("no panic under this lock")).clone()
    }

    fn show(&self, line: String) {
        *self.progress.lock().expect("no panic under this lock") = line;
    }

    /// `file` if it is raw, or else a raw copy. With it, the formats that were decoded.
    pub(super) fn decode(&self, mut file: File) -> anyhow::Result<(File, Vec<&'static str>)> {
        // A guest may have written any header to a device, and may change it after the check.
        ensure!(
            file.metadata()?.is_file() || format_of(&file)? == Format::Raw,
            "it is a device that does not begin like a raw image: copy it to a file; {FORCE}"
        );
        let mut formats = Vec::new();
        if let Format::Compressed(program) = format_of(&file)? {
            file = self.decompress(&file, program)?;
            formats.push(program);
        }
        match format_of(&file)? {
            Format::Raw => {}
            Format::Virtual(driver) => {
                self.check(&file, driver)?;
                file = self.convert(&file, driver)?;
                formats.push(driver);
            }
            Format::Compressed(_) => bail!("it is compressed twice: decompress it once; {FORCE}"),
            Format::Refused(reason) => bail!("{reason}; {FORCE}"),
        }
        Ok((file, formats))
    }

    fn temporary(&self) -> anyhow::Result<File> {
        let path = directory().join(format!("hedgerow-import-{:016x}", self.nonce));
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(&path).with_context(cannot_write)?;
        std::fs::remove_file(path).with_context(cannot_write)?;
        Ok(file)
    }

    /// Runs `command` to its end, and gives its output to `read`.
    fn run(
        &self,
        command: &mut Command,
        read: impl FnOnce(ChildStdout) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let program = command.get_program().to_string_lossy().into_owned();
        let mut errors = self.temporary()?;
        command.stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let mut child: Child = (command.spawn())
            .with_context(|| format!("its format needs {program}, which cannot be run; {FORCE}"))?;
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

    fn decompress(&self, mut file: &File, program: &str) -> anyhow::Result<File> {
        let (raw, size) = (self.temporary()?, file.seek(io::SeekFrom::End(0))?);
        file.rewind()?;
        let mut command = Command::new(program);
        self.run(command.arg("-dc").stdin(file.try_clone()?), |mut output| {
            let (mut block, mut offset) = (Vec::new(), 0);
            while fill(&mut output, &mut block, BLOCK_BYTES)? > 0 {
                if offset == 0
                    && let Format::Refused(reason) = Format::of(&block)
                {
                    bail!("{reason}; {FORCE}");
                }
                if block.iter().any(|byte| *byte != 0) {
                    (raw.write_all_at(&block, offset)).with_context(cannot_write)?;
                }
                offset += block.len() as u64;
                // The program shares the file's position.
                let percent = file.stream_position()? / size.div_ceil(100).max(1);
                self.show(format!("decompressing with {program}: {percent} %"));
            }
            raw.set_len(offset).with_context(cannot_write)
        })?;
        Ok(raw)
    }

    /// qemu reads what lies beyond the end of a file as zeros, so a cut image would convert.
    fn check(&self, file: &File, driver: &str) -> anyhow::Result<()> {
        const CORRUPT: i32 = 2;
        self.show(format!("checking the {driver} image"));
        let mut command = Command::new("qemu-img");
        command.args(["check", "-q", "-f", driver, &path_of(file)]);
        let status = command.stdin(Stdio::null()).stderr(Stdio::null()).status();
        // The conversion reports any other failure.
        ensure!(
            !status.is_ok_and(|status| status.code() == Some(CORRUPT)),
            "it is damaged or cut short: `qemu-img check` has the details"
        );
        Ok(())
    }

    fn convert(&self, file: &File, driver: &str) -> anyhow::Result<File> {
        let raw = self.temporary()?;
        let mut command = Command::new("qemu-img");
        command.args(["convert", "-p", "-f", driver, "-O", "raw"]);
        command.args([path_of(file), path_of(&raw)]);
        self.run(command.stdin(Stdio::null()), |output| {
            // Each report is like "    (12.34/100%)\r".
            for report in BufReader::new(output).split(b'\r') {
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
