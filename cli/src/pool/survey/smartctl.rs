//! Gets smartctl's output: from the files of `hedgerow-smart.service`, or else by running it.
//!
//! Invariants: no call waits for smartctl; a drive has at most one such process, even if that
//! process cannot be killed; a drive does not get the reading of its predecessor under that name.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hedgerow_env::{Instant, WallTime};

use super::smart::Reading;

/// The first that exists is run. An ordinary user's `PATH` lacks `/usr/sbin`.
pub(super) const PROGRAMS: &[&str] = &["smartctl", "/usr/sbin/smartctl"];
/// The same as in `packaging/collect-smart`.
pub(super) const ARGUMENTS: &str = "--json=c --info --health --attributes --nocheck=standby";
/// Where that script writes `NAME.json` for each drive.
const COLLECTED: &str = "run/hedgerow-smart";
/// As the timer's. A reading can hold up an HDD's queue, and failures are predicted hours ahead.
const PERIOD: Duration = Duration::from_mins(5);
/// Allows for a few runs that are late.
const STALE_AFTER: Duration = Duration::from_mins(20);
/// A drive that works answers within seconds.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Reads 64 drives in about ten seconds.
const RUNS_MAX: usize = 8;
/// Ten times the output for an ATA drive.
const OUTPUT_BYTES_MAX: u64 = 128 << 10;
const NOT_READ: &str = "SMART has not been read yet";

pub(super) struct Smartctl {
    root: PathBuf,
    programs: Vec<String>,
    /// Both by the kernel's name of the drive.
    drives: BTreeMap<String, Watched>,
    runs: BTreeMap<String, Run>,
}

struct Watched {
    /// As the kernel has it.
    serial: Option<String>,
    first_seen: WallTime,
    /// When smartctl was last started for it.
    started: Option<Instant>,
    reading: Reading,
}

struct Run {
    child: Child,
    /// A socket and not a pipe, since std can read only a socket without blocking.
    output: UnixStream,
    /// It was killed, and is kept until it has exited.
    is_abandoned: bool,
}

impl Run {
    fn start(program: &str, device: &Path) -> io::Result<Self> {
        let (output, input) = UnixStream::pair()?;
        output.set_nonblocking(true)?;
        let mut command = Command::new(program);
        command.args(ARGUMENTS.split(' ')).arg(device);
        command.stdin(Stdio::null()).stderr(Stdio::null());
        let child = command.stdout(OwnedFd::from(input)).spawn()?;
        Ok(Self {
            child,
            output,
            is_abandoned: false,
        })
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    fn abandon(&mut self) {
        self.is_abandoned = true;
        // It fails only if the process has exited.
        self.child.kill().ok();
    }
}

impl Smartctl {
    pub(super) fn new(root: &Path, programs: &[&str]) -> Self {
        Self {
            root: root.into(),
            programs: programs.iter().map(|it| (*it).to_owned()).collect(),
            drives: BTreeMap::new(),
            runs: BTreeMap::new(),
        }
    }

    /// Whether a reading is expected soon.
    pub(super) fn is_busy(&self) -> bool {
        self.runs.values().any(|run| !run.is_abandoned)
    }

    /// Forgets the drives other than `names`, and reaps the processes that were killed.
    pub(super) fn retain(&mut self, names: &[&str]) {
        self.drives.retain(|name, _| names.contains(&name.as_str()));
        self.runs.retain(|name, run| {
            if !names.contains(&name.as_str()) {
                run.abandon();
            }
            !(run.is_abandoned && run.has_exited())
        });
    }

    /// The newest reading of the drive `name`, which has `serial` according to the kernel.
    pub(super) fn reading(
        &mut self,
        name: &str,
        serial: Option<&str>,
        now: Instant,
        wall: WallTime,
    ) -> Reading {
        let known = self
            .drives
            .remove(name)
            .filter(|it| it.serial.as_deref() == serial);
        let mut drive = known.unwrap_or_else(|| Watched {
            serial: serial.map(str::to_owned),
            first_seen: wall,
            started: None,
            reading: Reading::unknown(NOT_READ),
        });
        self.finish_run(name, &mut drive, now, wall);
        let directory = self.root.join(COLLECTED);
        if directory.exists() {
            let reading = collected(&directory.join(format!("{name}.json")), &drive);
            drive.reading = reading.unwrap_or_else(|| Reading::unknown(NOT_READ));
        } else if drive.started.is_none_or(|at| now.since(at) >= PERIOD) {
            self.start_run(name, &mut drive, now);
        }
        let mut reading = drive.reading.clone();
        let is_stale = |at: WallTime| Duration::from_millis(wall.0.abs_diff(at.0)) > STALE_AFTER;
        if reading.smart.read_at.is_some_and(is_stale) {
            reading
                .smart
                .expire("the last reading is out of date: check hedgerow-smart.timer");
        }
        self.drives.insert(name.into(), drive);
        reading
    }

    fn start_run(&mut self, name: &str, drive: &mut Watched, now: Instant) {
        let running = self.runs.values().filter(|run| !run.is_abandoned).count();
        if running >= RUNS_MAX || self.runs.contains_key(name) {
            return;
        }
        drive.started = Some(now);
        let mut problem = String::from("smartctl is not installed (package smartmontools)");
        for program in &self.programs {
            match Run::start(program, &self.root.join("dev").join(name)) {
                Ok(run) => {
                    self.runs.insert(name.into(), run);
                    return;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => problem = format!("smartctl cannot be run: {error}"),
            }
        }
        drive.reading = Reading::unknown(&problem);
    }

    fn finish_run(&mut self, name: &str, drive: &mut Watched, now: Instant, wall: WallTime) {
        let Some(run) = self.runs.get_mut(name).filter(|run| !run.is_abandoned) else {
            return;
        };
        let Some(started) = drive.started else {
            // It was started for the drive's predecessor.
            return run.abandon();
        };
        if run.has_exited() {
            let mut output = Vec::new();
            // A process that it has left behind may keep the socket open.
            (&run.output)
                .take(OUTPUT_BYTES_MAX)
                .read_to_end(&mut output)
                .ok();
            drive.reading = Reading::parse(&output, wall);
            self.runs.remove(name);
        } else if now.since(started) >= TIMEOUT {
            run.abandon();
            drive.reading = Reading::unknown("smartctl gave no answer in time");
        }
    }
}

/// The reading in the file at `path`, if it is of `drive`.
fn collected(path: &Path, drive: &Watched) -> Option<Reading> {
    let file = path.metadata().ok()?;
    if file.len() > OUTPUT_BYTES_MAX {
        return Some(Reading::unknown("smartctl printed too much"));
    }
    let written = WallTime(u64::try_from(file.mtime()).ok()?.saturating_mul(1000));
    let reading = Reading::parse(&super::read_bytes(path), written);
    // Behind a bridge, smartctl and the kernel may give one drive different serial numbers.
    let is_own =
        reading.serial.is_none() || reading.serial == drive.serial || written >= drive.first_seen;
    is_own.then_some(reading)
}
