//! Collects the nodes' logs with the fault file's command `logs`, and finds panics in them.
//!
//! The command runs before the test and after it, and only the lines that are new are kept. So an
//! old panic does not count, and a line counts whatever time a skewed clock gave it.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, BufRead, BufReader, BufWriter, Seek as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::Context as _;
use futures_util::future::{join_all, try_join_all};
use hedgerow_jepsen::run::Incident;

use super::fault_file::Step;
use super::nemesis::Nemesis;

/// An incident quotes so many characters of a line; the log has the rest.
const QUOTED_CHARACTERS_MAX: usize = 400;

/// How often each line occurs in a log, by its hash.
type Lines = BTreeMap<u64, u64>;

pub(super) struct Logs {
    folder: PathBuf,
    /// For each command that has run before the test, what it printed.
    earlier: Mutex<Vec<(Step, Lines)>>,
    /// The first crash in each node's collected log.
    crashes: Mutex<BTreeMap<String, String>>,
}

impl Logs {
    pub(super) fn new(run: &Path) -> Self {
        Self {
            folder: run.join("logs"),
            earlier: Mutex::default(),
            crashes: Mutex::default(),
        }
    }

    /// Notes what the logs hold before the test.
    pub(super) async fn mark(&self, nemesis: &Nemesis) -> anyhow::Result<()> {
        let read = |step| async move {
            let lines = count_lines(self.fetch(nemesis, step).await?)?;
            anyhow::Ok((step, lines))
        };
        let earlier = try_join_all(nemesis.file.log_steps().into_iter().map(read)).await?;
        *self.earlier.lock().expect("no panic under this lock") = earlier;
        Ok(())
    }

    /// Writes what each node has logged since [`Logs::mark`]. Returns what could not be collected.
    pub(super) async fn collect(&self, nemesis: &Nemesis) -> Vec<String> {
        let earlier = (self.earlier.lock().expect("no panic under this lock")).clone();
        let collecting =
            (earlier.into_iter()).map(|(step, lines)| self.collect_one(nemesis, step, lines));
        let outcomes = join_all(collecting).await;
        let errors = outcomes.into_iter().filter_map(Result::err);
        errors
            .map(|error| format!("a log was not collected: {error:#}"))
            .collect()
    }

    /// The panics and broken invariants in the collected logs, if those are Hedgerow's.
    pub(super) fn crashes(&self) -> Vec<Incident> {
        let crashes = self.crashes.lock().expect("no panic under this lock");
        let incident = |(node, text): (&String, &String)| Incident {
            node: node.clone(),
            text: format!("crashed, as its log says: {text}"),
            defect: true,
        };
        crashes.iter().map(incident).collect()
    }

    async fn collect_one(&self, nemesis: &Nemesis, step: Step, old: Lines) -> anyhow::Result<()> {
        let log = self.fetch(nemesis, step).await?;
        let name = nemesis.file.node_names().of(step.node);
        let path = self.folder.join(file_name(&name));
        let crash = create(&path).and_then(|file| copy_new_lines(log, old, BufWriter::new(file)));
        if let Some(text) = crash.with_context(|| path.display().to_string())? {
            let mut crashes = self.crashes.lock().expect("no panic under this lock");
            crashes.insert(name, text);
        }
        Ok(())
    }

    /// Runs the command. Its output goes to a file that is unlinked at once, and so is never left.
    async fn fetch(&self, nemesis: &Nemesis, step: Step) -> anyhow::Result<BufReader<File>> {
        let path = self.folder.join(format!("{}.part", step.node));
        let mut file = (std::fs::create_dir_all(&self.folder))
            .and_then(|()| create(&path))
            .with_context(|| path.display().to_string())?;
        std::fs::remove_file(&path)?;
        nemesis.run(step, Some(file.try_clone()?.into())).await?;
        file.rewind()?;
        Ok(BufReader::new(file))
    }
}

/// The file of a node's log. It stays in the folder, and is not the log of the commands.
fn file_name(node: &str) -> String {
    match node {
        "commands" => "commands.node.log".to_owned(),
        _ => format!("{}.log", node.replace('/', "_")),
    }
}

fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(true);
    options.open(path)
}

fn hash(line: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(line);
    hasher.finish()
}

fn count_lines(log: impl BufRead) -> io::Result<Lines> {
    let mut lines = Lines::new();
    for line in log.split(b'\n') {
        *lines.entry(hash(&line?)).or_default() += 1;
    }
    Ok(lines)
}

/// Copies `log` without the lines in `old`. Returns the first crash among the lines that it copied.
fn copy_new_lines(
    log: impl BufRead,
    mut old: Lines,
    mut out: impl Write,
) -> io::Result<Option<String>> {
    let (mut crash, mut awaits_message) = (None::<String>, false);
    for line in log.split(b'\n') {
        let line = line?;
        if let Some(count) = old.get_mut(&hash(&line)).filter(|count| **count > 0) {
            *count -= 1;
            continue;
        }
        out.write_all(&line)?;
        out.write_all(b"\n")?;
        let text = String::from_utf8_lossy(&line);
        let quoted = || String::from_iter(text.trim().chars().take(QUOTED_CHARACTERS_MAX));
        if let Some(crash) = &mut crash {
            if std::mem::take(&mut awaits_message) {
                crash.push_str(&format!(" | {}", quoted()));
            }
        } else if text.contains("thread '") && text.contains(" panicked at ") {
            // Rust prints a panic's message on the line after its location.
            (crash, awaits_message) = (Some(quoted()), true);
        } else if text.contains("stopped itself: broken invariant") {
            crash = Some(quoted());
        }
    }
    out.flush()?;
    Ok(crash)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PANIC: &str = "thread 'main' (7) panicked at a.rs:1:2:\nno lease\n";

    fn check(before: &str, after: &str, kept: &str, crash: Option<&str>) {
        let (old, mut out) = (count_lines(before.as_bytes()).unwrap(), Vec::new());
        let found = copy_new_lines(after.as_bytes(), old, &mut out).unwrap();
        assert_eq!((&out[..], found.as_deref()), (kept.as_bytes(), crash));
    }

    #[test]
    fn only_what_was_logged_during_the_test_is_kept_and_can_be_a_crash() {
        let said = Some("thread 'main' (7) panicked at a.rs:1:2: | no lease");
        check("", "", "", None);
        check(PANIC, &format!("{PANIC}ready"), "ready\n", None);
        check(PANIC, &PANIC.repeat(2), PANIC, said);
        // The log was rotated, or the command prints only its end.
        check("a\nb\n", &format!("b\n{PANIC}"), PANIC, said);
        let halted = "n1: stopped itself: broken invariant: two owners\n";
        check("", halted, halted, Some(halted.trim()));
        let full = "n1: stopped itself: disk failed: no space\n";
        check("", full, full, None);
    }
}
