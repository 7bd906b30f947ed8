//! The tables that close a run of CI: where its time went, and how much code the programs have.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::PROFILE;
use crate::dist::PROGRAMS;
use crate::repository;
use crate::run::expected;

/// One step that has run.
#[derive(Clone)]
pub(super) struct Timing {
    pub(super) name: &'static str,
    /// From the start of the run. Steps of different lanes overlap.
    pub(super) start: Duration,
    pub(super) length: Duration,
}

/// The steps in the order in which they started.
pub(super) fn times(mut steps: Vec<Timing>, total: Duration) -> String {
    steps.sort_by_key(|step| step.start);
    let row = |name: &str, start: &str, time: &str| format!("{name:<16}{start:>8}{time:>8}\n");
    let clock = |time: Duration| format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60);
    let mut table = row("step", "start", "time");
    for step in steps {
        table += &row(step.name, &clock(step.start), &clock(step.length));
    }
    table + &row("total", "", &clock(total))
}

/// The machine code of each program as it was last built.
pub(super) fn code_sizes() -> String {
    let mut table = format!("{:<16}{:>16}\n", "program", format!("code ({PROFILE})"));
    for name in PROGRAMS {
        let size = match text_bytes(&repository::target().join(PROFILE).join(name)) {
            Some(bytes) => format!("{:.1} MB", bytes as f64 / 1e6),
            None => "unknown".into(),
        };
        table += &format!("{name:<16}{size:>16}\n");
    }
    table
}

/// The size of the section `.text`. `size` is part of binutils, which the linker needs too.
fn text_bytes(program: &Path) -> Option<u64> {
    let sections = expected(Command::new("size").arg("-A").arg(program)).ok()?;
    let text = sections.lines().find(|line| line.starts_with(".text "))?;
    text.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_listed_by_their_start() {
        let step = |name, start, length| Timing {
            name,
            start: Duration::from_secs(start),
            length: Duration::from_secs(length),
        };
        let steps = vec![step("seeds", 61, 5), step("e2e", 60, 600)];
        assert_eq!(
            times(steps, Duration::from_secs(660)),
            "step               start    time\n\
             e2e                 1:00   10:00\n\
             seeds               1:01    0:05\n\
             total                      11:00\n"
        );
    }

    #[test]
    fn code_is_a_part_of_its_file() {
        let program = std::env::current_exe().unwrap();
        let bytes = text_bytes(&program).unwrap();
        assert!((100_000..program.metadata().unwrap().len()).contains(&bytes));
        assert_eq!(text_bytes(&program.with_file_name("absent")), None);
    }
}
