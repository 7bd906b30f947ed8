//! What was run, by name, and the one command that repeats it.

use std::path::Path;

use hedgerow_sim::plan::Class;

/// What the line after a failure's text begins with.
pub(crate) const COMMIT: &str = "commit ";
/// What the line with the command that repeats a failure begins with.
pub(crate) const AGAIN: &str = "again: ";

/// What was run, for the line that names it and the command that repeats it.
pub(crate) enum Again<'a> {
    /// A seed.
    Seed {
        /// Which.
        seed: u64,
        /// The classes of faults that it has for certain.
        with: &'a [Class],
        /// The mutant.
        mutant: Option<&'a str>,
    },
    /// A seed of a scenario file.
    Scenario {
        /// The file.
        path: &'a Path,
        /// The seed.
        seed: u64,
        /// The mutant.
        mutant: Option<&'a str>,
    },
    /// A seed that gives another trace each time.
    Twice {
        /// Which.
        seed: u64,
        /// The classes of faults that it has for certain.
        with: &'a [Class],
        /// The mutant.
        mutant: Option<&'a str>,
    },
    /// A test of real processes.
    Test {
        /// Its plan.
        path: &'a Path,
        /// The mutant.
        mutant: Option<&'a str>,
    },
    /// A tape.
    Tape {
        /// Its file.
        path: &'a Path,
        /// The mutant, if not the tape's own.
        mutant: Option<&'a str>,
        /// Whether production's optimisations replace the recorded ones.
        production_tuning: bool,
    },
}

impl Again<'_> {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Seed { seed, .. } | Self::Twice { seed, .. } | Self::Scenario { seed, .. } => {
                format!("seed {seed}")
            }
            Self::Test { path, .. } => format!("test {}", path.display()),
            Self::Tape { path, .. } => format!("tape {}", path.display()),
        }
    }

    /// The classes of faults and the mutant that were asked for.
    fn extras(&self) -> (&[Class], Option<&str>) {
        match self {
            Self::Seed { with, mutant, .. } | Self::Twice { with, mutant, .. } => (with, *mutant),
            Self::Test { mutant, .. }
            | Self::Tape { mutant, .. }
            | Self::Scenario { mutant, .. } => (&[], *mutant),
        }
    }

    fn has_production_tuning(&self) -> bool {
        matches!(self, Self::Tape { production_tuning, .. } if *production_tuning)
    }

    /// The name as part of a file's: other classes, mutants or tuning make another run.
    pub(crate) fn file_name(&self) -> String {
        let (with, mutant) = self.extras();
        let classes = with.iter().map(|class| class.name());
        let parts = classes.chain(mutant.filter(|name| *name != "none"));
        let mut name = self.name();
        if let Self::Scenario { path, .. } = self {
            name = format!("{}-{name}", path.file_stem().unwrap_or_default().display());
        }
        for part in parts.chain(self.has_production_tuning().then_some("production-tuning")) {
            name.push('-');
            name.push_str(part);
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        name.chars().map(plain).collect()
    }

    /// What `hedgerow-sim` is to be given.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let (what, subject) = match self {
            Self::Seed { seed, .. } | Self::Scenario { seed, .. } => {
                (vec!["run", "--seed"], seed.to_string())
            }
            Self::Twice { seed, .. } => {
                let seeds = format!("{seed}..{}", seed + 1);
                (vec!["determinism", "--seeds"], seeds)
            }
            Self::Test { path, .. } => (vec!["run", "--test"], path.display().to_string()),
            Self::Tape { path, .. } => (vec!["replay"], path.display().to_string()),
        };
        let mut arguments: Vec<String> = what.into_iter().map(str::to_owned).collect();
        arguments.push(subject);
        if let Self::Scenario { path, .. } = self {
            arguments.extend(["--scenario".to_owned(), path.display().to_string()]);
        }
        let (with, mutant) = self.extras();
        for class in with {
            arguments.extend(["--with".to_owned(), class.name().to_owned()]);
        }
        if let Some(name) = mutant {
            arguments.extend(["--mutant".to_owned(), name.to_owned()]);
        }
        if self.has_production_tuning() {
            arguments.push("--production-tuning".to_owned());
        }
        arguments
    }

    /// The command, for a shell.
    pub(crate) fn command(&self) -> String {
        let arguments: Vec<String> = self.arguments().iter().map(|word| quoted(word)).collect();
        let arguments = arguments.join(" ");
        format!("cargo run --release -p hedgerow-sim -- {arguments}")
    }

    /// What every failure says of how to repeat it.
    pub(crate) fn how(&self) -> String {
        let commit = env!("HEDGEROW_COMMIT");
        format!("{COMMIT}{commit}\n{AGAIN}{}", self.command())
    }

    /// All that is said of a failure of which the run itself could say nothing.
    pub(crate) fn failed(&self, kind: &str, oracle: &str, text: &str) -> String {
        let (how, name) = (self.how(), self.name());
        format!("{oracle}: {text}\n{how}\n{name}: FAIL {kind} oracle={oracle} trace=-")
    }
}

/// A word as a shell reads it.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./,:=+@%".contains(c);
    match !word.is_empty() && word.chars().all(plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_repeats_a_failure() {
        let check = |again: Again<'_>, expected: &str| {
            let command = again.command();
            let (cargo, arguments) = command.split_once(" -- ").expect("cargo runs it");
            assert_eq!(cargo, "cargo run --release -p hedgerow-sim");
            assert_eq!(arguments, expected);
        };
        let (with, mutant) = ([Class::Outage], Some("sense-lost"));
        let seed = 7;
        let again = Again::Seed {
            seed,
            with: &with,
            mutant,
        };
        check(again, "run --seed 7 --with outage --mutant sense-lost");
        let twice = |with, mutant| Again::Twice { seed, with, mutant };
        check(twice(&[], None), "determinism --seeds 7..8");
        check(twice(&with, None), "determinism --seeds 7..8 --with outage");
        let path = Path::new("a/b c.toml");
        let scenario = Again::Scenario { path, seed, mutant };
        assert_eq!(scenario.file_name(), "b-c-seed-7-sense-lost");
        check(
            scenario,
            "run --seed 7 --scenario 'a/b c.toml' --mutant sense-lost",
        );
        let mutant = Some("none");
        let tape = |path| Again::Tape {
            path: Path::new(path),
            mutant,
            production_tuning: false,
        };
        check(tape("a.json"), "replay a.json --mutant none");
        check(tape("a b.json"), "replay 'a b.json' --mutant none");
        check(tape("it's"), r"replay 'it'\''s' --mutant none");
    }

    #[test]
    fn other_runs_have_other_files() {
        let name = |with, mutant| {
            let seed = 7;
            Again::Seed { seed, with, mutant }.file_name()
        };
        assert_eq!(name(&[], None), "seed-7");
        let both = name(&[Class::Outage], Some("sense-lost"));
        assert_eq!(both, "seed-7-outage-sense-lost");
        let tape = |production_tuning| Again::Tape {
            path: Path::new("b/a.json"),
            mutant: Some("none"),
            production_tuning,
        };
        assert_eq!(tape(false).file_name(), "tape-b-a-json");
        assert_eq!(tape(true).file_name(), "tape-b-a-json-production-tuning");
    }

    #[test]
    fn a_run_that_says_nothing_is_told_of_like_any_other() {
        let again = Again::Seed {
            seed: 7,
            with: &[],
            mutant: None,
        };
        let text = again.failed("liveness", "hang", "no end");
        let lines: Vec<&str> = text.lines().collect();
        let [what, commit, command, closing] = lines[..] else {
            panic!("{text}");
        };
        assert_eq!(what, "hang: no end");
        assert!(commit.starts_with("commit "));
        assert!(command.ends_with("run --seed 7"));
        assert_eq!(closing, "seed 7: FAIL liveness oracle=hang trace=-");
    }
}
