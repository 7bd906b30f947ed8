//! libiscsi's `iscsi-test-cu` against a disk at one portal, and against a clustered disk at
//! two, as `tests/iscsi-suites.toml` says.
//!
//! The kit counts skipped tests as passed. Here they are four things apart, and each is expected:
//! passed, skipped for a reason in the file, not run for a reason in the file, failed.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use toml::{Table, Value};

use super::step;
use crate::cluster::Gateway::{Iscsi, Nbd};
use crate::cluster::Mode::Exclusive;
use crate::cluster::{Cluster, list};
use crate::repository;
use crate::run::{Background, collected, limited};

const TABLE: &str = "tests/iscsi-suites.toml";
/// The slowest suite unmaps 33,000 blocks one by one, which takes 80 s on an idle machine.
const SUITE_TIMEOUT: Duration = Duration::from_secs(600);
const DISK: &str = "conformance";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(repository::root().join(TABLE)).context(TABLE)?;
    let plan = Plan::parse(&text).context(TABLE)?;
    let count = plan.suites.len();
    // One node: the kit sends many commands one by one, and replicas only slow them.
    let (single, url) = step("start one portal", || start_portals(folder, 1))?;
    let (multipath, paths) = step("start two portals", || start_portals(folder, 2))?;
    let holder = step("the first portal holds the disk", || hold(&multipath))?;
    let report = step(&format!("run {count} suites"), || {
        run_all(&plan, &url, &paths, folder)
    })?;
    drop(holder);
    [single, multipath].iter_mut().try_for_each(Cluster::stop)?;
    report.judge(&plan)
}

/// A cluster of `count` nodes, and the URLs of a disk at each. With several it is clustered.
fn start_portals(folder: &Path, count: usize) -> anyhow::Result<(Cluster, Vec<String>)> {
    let plan = Cluster::plan(&folder.join(format!("cluster-of-{count}")));
    let cluster = plan.nodes(count).serve(.., &[Iscsi, Nbd]).start()?;
    let create = format!("disk create {DISK} 1GiB --block-size 512 --replication-factor {count}");
    if count == 1 {
        cluster.ask(&create)?;
        cluster.url(DISK)?;
    } else {
        cluster.ask(&format!("{create} --clustered"))?;
        let line = format!("disk paths {DISK}");
        cluster.wait_until(&line, |shown| list(shown, "paths").len() == count)?;
    }
    let urls = Vec::from_iter(cluster.nodes.iter().map(|node| node.iscsi_url(DISK)));
    Ok((cluster, urls))
}

/// Keeps the first portal optimized with an idle NBD connection. Otherwise the ports would change
/// their states within a test, and the kit takes that unit attention for a failure.
fn hold(cluster: &Cluster) -> anyhow::Result<Background> {
    let mut command = Command::new("qemu-io");
    command.args(["-f", "raw", &cluster.nodes[0].nbd_url(DISK)]);
    let connection = Background::start_talking("qemu-io", &mut command)?;
    cluster.wait_until_held(DISK, Exclusive, &[0])?;
    Ok(connection)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Passed,
    Skipped,
    Failed,
}

#[derive(Debug, Default)]
struct Suite {
    /// With its family, as `-t` wants it.
    name: String,
    pass: Vec<String>,
    skip: Vec<String>,
    /// A test of it must not run, so each other test runs by itself.
    one_by_one: bool,
    /// It runs through two portals.
    multipath: bool,
}

#[derive(Debug)]
struct Plan {
    passes_min: usize,
    suites: Vec<Suite>,
    /// Tests that must not run, each with its reason.
    not_run: Vec<(String, String)>,
}

impl Plan {
    fn parse(text: &str) -> anyhow::Result<Plan> {
        let table: Table = text.parse()?;
        let least = table.get("passes_min").and_then(Value::as_integer);
        let not_run = reasoned(table.get("not_run"), "test")?;
        let rows = table
            .get("suite")
            .and_then(Value::as_array)
            .context("suite: is missing")?;
        let mut suites = Vec::new();
        for row in rows {
            let name = row
                .get("name")
                .and_then(Value::as_str)
                .context("suite: name")?;
            let prefix = format!("{name}.");
            suites.push(Suite {
                name: name.to_owned(),
                pass: texts(row.get("pass").context("pass: is missing")?)?,
                skip: reasoned(row.get("skip"), "tests")
                    .context(prefix.clone())?
                    .into_iter()
                    .map(|(test, _)| test)
                    .collect(),
                one_by_one: not_run.iter().any(|(test, _)| test.starts_with(&prefix)),
                multipath: row.get("multipath").and_then(Value::as_bool) == Some(true),
            });
        }
        check_not_run(&not_run, &suites)?;
        Ok(Plan {
            passes_min: usize::try_from(least.context("passes_min: is missing")?)?,
            suites,
            not_run,
        })
    }
}

/// A test is counted as not run only if its suite is listed and the run leaves it out.
fn check_not_run(not_run: &[(String, String)], suites: &[Suite]) -> anyhow::Result<()> {
    for (test, _) in not_run {
        let own = suites.iter().find_map(|suite| {
            let rest = test.strip_prefix(&suite.name)?.strip_prefix('.')?;
            Some((suite, rest))
        });
        let Some((suite, rest)) = own else {
            bail!("not_run: {test}: no suite that is listed has it");
        };
        if suite
            .pass
            .iter()
            .chain(&suite.skip)
            .any(|name| name == rest)
        {
            bail!("not_run: {test}: {} lists it to be run", suite.name);
        }
    }
    Ok(())
}

/// The tests that rows of (tests, reason) name, each with the reason; a row without one is an error.
fn reasoned(rows: Option<&Value>, key: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    for row in rows.and_then(Value::as_array).into_iter().flatten() {
        let reason = row
            .get("reason")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if reason.trim().is_empty() {
            bail!("{row:?}: a reason is expected");
        }
        let tests = row
            .get(key)
            .with_context(|| format!("{row:?}: {key} is missing"))?;
        let names = match tests.as_str() {
            Some(one) => vec![one.to_owned()],
            None => texts(tests)?,
        };
        all.extend(names.into_iter().map(|name| (name, reason.to_owned())));
    }
    Ok(all)
}

fn texts(value: &Value) -> anyhow::Result<Vec<String>> {
    let list = value.as_array().context("a list is expected")?;
    let text = |value: &Value| Some(value.as_str()?.to_owned());
    list.iter()
        .map(|value| text(value).context("text is expected"))
        .collect()
}

#[derive(Debug, Default)]
struct Report {
    passed: usize,
    skipped: usize,
    complaints: Vec<String>,
}

impl Report {
    fn judge(&self, plan: &Plan) -> anyhow::Result<String> {
        let (passed, skipped, least) = (self.passed, self.skipped, plan.passes_min);
        if !self.complaints.is_empty() {
            let list = self.complaints.join("\n  ");
            bail!("{passed} passed, {skipped} skipped, and not as {TABLE} says:\n  {list}");
        }
        if passed < least {
            bail!("{passed} tests passed, {TABLE} asks for {least}");
        }
        let mut text = format!(
            "{passed} tests passed, {skipped} skipped with their reasons, {} not run",
            plan.not_run.len()
        );
        for (test, reason) in &plan.not_run {
            text.push_str(&format!("\n   not run: {test}: {reason}"));
        }
        Ok(text)
    }

    /// Compares what ran with what the plan says of the suite.
    fn add(&mut self, suite: &Suite, ran: &BTreeMap<String, Verdict>, log: &str) {
        let expected = |names: &[String], verdict| {
            let pairs = names.iter().map(move |name| (name.clone(), verdict));
            pairs.collect::<Vec<_>>()
        };
        let mut plan: BTreeMap<String, Verdict> = BTreeMap::new();
        plan.extend(expected(&suite.pass, Verdict::Passed));
        plan.extend(expected(&suite.skip, Verdict::Skipped));
        for (test, wanted) in &plan {
            match (ran.get(test), wanted) {
                (Some(Verdict::Passed), Verdict::Passed) => self.passed += 1,
                (Some(Verdict::Skipped), Verdict::Skipped) => self.skipped += 1,
                (Some(got), wanted) => {
                    let text = format!("{}.{test}: {got:?}, not {wanted:?}", suite.name);
                    self.complaints
                        .push(format!("{text} {}", said_of(test, log)));
                }
                (None, _) => self
                    .complaints
                    .push(format!("{}.{test}: did not run", suite.name)),
            }
        }
        for (test, got) in ran.iter().filter(|(test, _)| !plan.contains_key(*test)) {
            self.complaints
                .push(format!("{}.{test}: {got:?}, and is not listed", suite.name));
        }
    }
}

/// The two disks are tested at the same time, since some of the multipath suites mostly sleep.
fn run_all(plan: &Plan, one: &[String], two: &[String], folder: &Path) -> anyhow::Result<Report> {
    let run = |urls: &[String]| -> anyhow::Result<Vec<(&Suite, String)>> {
        let own = (plan.suites.iter()).filter(|suite| suite.multipath == (urls.len() > 1));
        own.map(|suite| Ok((suite, run_suite(suite, urls, folder)?)))
            .collect()
    };
    let (single, multipath) = std::thread::scope(|scope| {
        let multipath = scope.spawn(|| run(two));
        (run(one), multipath.join().expect("it does not panic"))
    });
    let mut report = Report::default();
    for (suite, log) in single?.into_iter().chain(multipath?) {
        report.add(suite, &verdicts(&log), &log);
    }
    Ok(report)
}

fn run_suite(suite: &Suite, urls: &[String], folder: &Path) -> anyhow::Result<String> {
    let log = if suite.one_by_one {
        let tests = suite.pass.iter().chain(&suite.skip);
        let logs = tests.map(|test| run_kit(&format!("{}.{test}", suite.name), urls));
        logs.collect::<anyhow::Result<String>>()?
    } else {
        run_kit(&suite.name, urls)?
    };
    std::fs::write(folder.join(format!("{}.log", suite.name)), &log)?;
    Ok(log)
}

/// The kit's exit code says nothing about single tests; its log does.
fn run_kit(name: &str, urls: &[String]) -> anyhow::Result<String> {
    let mut command = limited(SUITE_TIMEOUT, "iscsi-test-cu");
    let finished = collected(command.args(["-d", "-v", "-t", name]).args(urls))?;
    if finished.status.code() == Some(124) {
        bail!(
            "{name}: hangs: not done after {} s\n{}",
            SUITE_TIMEOUT.as_secs(),
            finished.text
        );
    }
    Ok(finished.text)
}

/// Reads `  Test: NAME ...passed`, with lines of `[SKIPPED]` or `[FAILED]` and more in between.
fn verdicts(log: &str) -> BTreeMap<String, Verdict> {
    let mut all = BTreeMap::new();
    for part in log.split("  Test: ").skip(1) {
        let Some((name, rest)) = part.split_once(" ...") else {
            continue;
        };
        let body = rest.split("\nRun Summary:").next().unwrap_or_default();
        // What the kit logs while it cleans up follows the last verdict on the same line.
        let words = body.lines().map(|line| line.split("    [").next());
        let last = words.flatten().find_map(|word| match word.trim() {
            "passed" => Some(true),
            "FAILED" => Some(false),
            _ => None,
        });
        let verdict = match last {
            Some(true) if body.contains("[SKIPPED]") => Verdict::Skipped,
            Some(true) => Verdict::Passed,
            Some(false) | None => Verdict::Failed,
        };
        all.insert(name.to_owned(), verdict);
    }
    all
}

/// What the kit logged first within a test.
fn said_of(test: &str, log: &str) -> String {
    let part = log
        .split("  Test: ")
        .find(|part| part.starts_with(&format!("{test} ...")));
    let mut lines = part.unwrap_or_default().lines();
    let line = lines.find(|line| line.contains("] ")).unwrap_or_default();
    let begin = line.find('[').unwrap_or_default();
    format!("({})", &line[begin..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "\
Suite: Unmap
  Test: Simple ...passed
  Test: VPD ...    [SKIPPED] Not thin.
    [SKIPPED] Not thin.
passed
  Test: ZeroBlocks ...    [FAILED] UNMAP command failed with status 2
FAILED
    1. test_unmap_0blocks.c:80  - CU_ASSERT_EQUAL(_r,0)

Run Summary:    Type  Total    Ran Passed Failed Inactive
";

    fn suite(pass: &[&str], skip: &[&str]) -> Suite {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Suite {
            name: "ALL.Unmap".into(),
            pass: own(pass),
            skip: own(skip),
            one_by_one: false,
            multipath: false,
        }
    }

    fn plan(passes_min: usize) -> Plan {
        Plan {
            passes_min,
            suites: Vec::new(),
            not_run: vec![(
                "ALL.Unmap.Odd".into(),
                "it asks for what SBC-3 forbids".into(),
            )],
        }
    }

    #[test]
    fn skipped_is_not_passed() {
        let all = verdicts(LOG);
        let expected = [
            ("Simple", Verdict::Passed),
            ("VPD", Verdict::Skipped),
            ("ZeroBlocks", Verdict::Failed),
        ];
        assert_eq!(
            all,
            expected
                .map(|(name, verdict)| (name.to_owned(), verdict))
                .into()
        );
        let crashed = verdicts("  Test: Simple ...    [FAILED] no connection\n");
        assert_eq!(crashed["Simple"], Verdict::Failed);
        let cleaned = verdicts("  Test: Reset ...passed    [FAILED] PRIN: unit attention\n");
        assert_eq!(cleaned["Reset"], Verdict::Passed);
    }

    #[test]
    fn a_run_is_what_the_file_says_or_a_failure() {
        let mut report = Report::default();
        let one = verdicts("  Test: Simple ...passed\n  Test: VPD ...  [SKIPPED] x\npassed\n");
        report.add(&suite(&["Simple"], &["VPD"]), &one, "");
        assert_eq!(
            report.judge(&plan(1)).unwrap(),
            "1 tests passed, 1 skipped with their reasons, 1 not run\n   \
             not run: ALL.Unmap.Odd: it asks for what SBC-3 forbids"
        );
        assert!(report.judge(&plan(2)).is_err());

        report.add(&suite(&["Simple", "VPD", "Gone"], &[]), &verdicts(LOG), LOG);
        let text = report.judge(&plan(1)).unwrap_err().to_string();
        assert!(
            text.contains("ALL.Unmap.VPD: Skipped, not Passed ([SKIPPED] Not thin.)"),
            "{text}"
        );
        assert!(text.contains("ALL.Unmap.Gone: did not run"), "{text}");
        assert!(
            text.contains("ALL.Unmap.ZeroBlocks: Failed, and is not listed"),
            "{text}"
        );
    }

    #[test]
    fn the_file_of_the_repository_is_a_plan() {
        let plan = Plan::parse(include_str!("../../../tests/iscsi-suites.toml")).unwrap();
        let listed: usize = plan.suites.iter().map(|suite| suite.pass.len()).sum();
        assert!(plan.passes_min >= 130 && listed >= plan.passes_min);
    }

    #[test]
    fn what_is_not_run_belongs_to_a_listed_suite_and_is_not_run() {
        let suite = "passes_min = 1\n[[suite]]\nname = \"ALL.A\"\npass = [\"B\"]\n";
        let with = |test: &str| {
            let row = format!("[[not_run]]\ntest = \"{test}\"\nreason = \"because\"\n");
            Plan::parse(&format!("{suite}{row}"))
        };
        let plan = with("ALL.A.C").unwrap();
        assert_eq!(plan.not_run, [("ALL.A.C".into(), "because".into())]);
        assert!(plan.suites[0].one_by_one);
        assert!(
            with("ALL.A.B")
                .unwrap_err()
                .to_string()
                .contains("to be run")
        );
        assert!(
            with("ALL.X.C")
                .unwrap_err()
                .to_string()
                .contains("no suite")
        );
    }

    #[test]
    fn what_is_not_run_has_a_reason() {
        let text = "passes_min = 1\n[[suite]]\nname = \"ALL.A\"\npass = []\n[[suite.skip]]\n\
                    tests = [\"B\"]\n";
        assert!(format!("{:#}", Plan::parse(text).unwrap_err()).contains("a reason is expected"));
        let text = format!("{text}reason = \"because\"\n");
        assert_eq!(Plan::parse(&text).unwrap().suites[0].skip, ["B"]);
    }
}
