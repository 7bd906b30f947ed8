//! What came of one seed, read from what its run printed.
//!
//! Invariant: all that is read here stands in lines of their own, which `main.rs` prints by the same constants.

use std::path::PathBuf;

use hedgerow_sim::story::Story;
use serde_json::{Value, json};

use crate::again::{AGAIN, COMMIT};
use crate::{COUNTS, COVERAGE, REACHED, SENT, TAPE, console, junit};

/// What came of one seed.
pub(super) struct Outcome {
    pub(super) seed: u64,
    pub(super) code: i32,
    pub(super) output: String,
    /// Whether its timeline was asked for.
    pub(super) is_shown: bool,
    /// Where its timeline is, if it could be written.
    pub(super) page: Option<PathBuf>,
    /// The title and steps of its story, as the console has shown them.
    pub(super) story: Vec<String>,
}

impl Outcome {
    /// Whether a timeline can show it: what hangs would hang again, and one whose trace differs shows nothing there.
    pub(super) fn can_be_shown(&self) -> bool {
        let oracle = self.field("oracle").unwrap_or("process");
        self.code != 0 && !["hang", "process", "determinism"].contains(&oracle)
    }

    pub(super) fn last_line(&self) -> &str {
        self.output.lines().last().unwrap_or_default()
    }

    /// What stands behind `head` in the last line that begins with it.
    fn line(&self, head: &str) -> Option<&str> {
        let mut lines = self.output.lines().rev();
        lines.find_map(|line| line.strip_prefix(head))
    }

    /// The line of what struck during what.
    pub(super) fn coverage(&self) -> &str {
        self.line(COVERAGE).unwrap_or_default()
    }

    /// The mutants whose places it came to, if that was asked.
    fn reached(&self) -> Option<Vec<&str>> {
        let names = self.line(REACHED)?.split(' ');
        Some(names.filter(|name| !name.is_empty()).collect())
    }

    /// What the oracle that failed said.
    fn text(&self) -> Option<&str> {
        let head = format!("{}: ", self.field("oracle")?);
        let (said, _) = self.output.rsplit_once(&format!("\n{COMMIT}"))?;
        let at = match said.find(&format!("\n{head}")) {
            _ if said.starts_with(&head) => 0,
            found => found? + 1,
        };
        Some(&said[at + head.len()..])
    }

    /// What a sweep prints of a failure: the output of the run that has written its page, if there was one.
    pub(super) fn for_console(&self, with_story: Option<&str>) -> String {
        if let Some(output) = with_story {
            let tape = self.line(TAPE).map(|path| format!("{TAPE}{path}\n"));
            return tape.unwrap_or_default() + output.trim_end();
        }
        let lines = self.output.trim_end().lines();
        let output = Vec::from_iter(lines.filter(|line| !line.starts_with(SENT))).join("\n");
        let Some(text) = self.field("oracle").zip(self.text()) else {
            return output;
        };
        let text = format!("{}: {}", text.0, text.1);
        let others = output.lines().count().saturating_sub(text.lines().count());
        let lines = console::failure_lines(&text, &Story::default(), others);
        output.replacen(&text, &lines.join("\n"), 1)
    }

    /// Its row in the results; one that failed says how, where to look and how to repeat it.
    pub(super) fn row(&self) -> Value {
        let mut row = json!({
            "seed": self.seed,
            "exit_code": self.code,
            "trace": self.field("trace"),
            "oracle": self.field("oracle"),
            "excused": self.field("excused"),
            "virtual_s": self.figure("virtual_s"),
            "wall_s": self.figure("wall_s"),
            "cpu_s": self.figure("cpu_s"),
            "reached": self.reached(),
        });
        if let Some(names) = self.line(SENT) {
            row["sent"] = names.split_whitespace().collect();
        }
        if self.code != 0 {
            let mut set = |name: &str, value: Value| row[name] = value;
            set("text", json!(self.text()));
            set("story", json!(self.story));
            set("again", json!(self.line(AGAIN)));
            set("tape", json!(self.line(TAPE)));
            set(
                "page",
                json!(self.page.as_ref().map(|page| page.display().to_string())),
            );
        }
        row
    }

    pub(super) fn case(&self) -> junit::Case {
        let failure = (self.code != 0).then(|| {
            let oracle = self.field("oracle").unwrap_or("process");
            let text = self.text().unwrap_or_default();
            let output = self.output.trim_end().to_owned();
            junit::Failed::new(self.code, oracle, text, output, self.page.as_deref())
        });
        junit::Case {
            name: format!("seed {}", self.seed),
            seconds: self.figure("wall_s").unwrap_or_default(),
            failure,
        }
    }

    /// Of the last line, or of that with the counts, which a process that was ended does not print.
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        let mut lines = self.output.lines();
        let counts = lines.find(|line| line.starts_with(COUNTS));
        let counts = counts.unwrap_or_default().split(' ');
        let mut words = self.last_line().split(' ').chain(counts);
        words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    /// A field that is a number.
    pub(super) fn figure(&self, name: &str) -> Option<f64> {
        self.field(name)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::again::Again;

    fn outcome(code: i32, output: &str) -> Outcome {
        Outcome {
            seed: 7,
            code,
            output: output.to_owned(),
            is_shown: false,
            story: Vec::new(),
            page: None,
        }
    }

    #[test]
    fn wall_time_and_processor_time_are_told_apart() {
        let passed = outcome(
            0,
            "operations=3 succeeded=2 events=9 cpu_s=1.500\n\
             seed 7: pass trace=00 virtual_s=30.000 wall_s=2.250\n",
        );
        let row = passed.row();
        assert_eq!((&row["cpu_s"], &row["wall_s"]), (&json!(1.5), &json!(2.25)));
        assert_eq!(row.get("again"), None, "it passed");
        assert_eq!(outcome(12, "ended by a signal\n").figure("cpu_s"), None);
    }

    #[test]
    fn a_failure_says_where_to_look_and_how_to_repeat_it() {
        let command = "cargo run --release -p hedgerow-sim -- run --seed 7";
        let said = format!(
            "tape: failures/seed-7.json\noperations=3 succeeded=2 events=9 cpu_s=1.500\n\
             copies: lost\nfrom: all\ncommit abc\nagain: {command}\n\
             seed 7: FAIL correctness oracle=copies trace=00 virtual_s=30.000 wall_s=2.250\n"
        );
        let mut failed = outcome(10, &said);
        failed.page = Some("failures/seed-7.html".into());
        let row = failed.row();
        assert_eq!(row["text"], "lost\nfrom: all");
        assert_eq!(row["again"], command);
        assert_eq!(row["tape"], "failures/seed-7.json");
        assert_eq!(row["page"], "failures/seed-7.html");
        let again = Again::Seed {
            seed: 7,
            with: &[],
            mutant: None,
        };
        let row = outcome(11, &again.failed("liveness", "hang", "no end")).row();
        assert_eq!(
            (&row["text"], &row["again"]),
            (&json!("no end"), &json!(command))
        );
        assert_eq!((&row["tape"], &row["page"]), (&Value::Null, &Value::Null));
    }

    #[test]
    fn the_results_keep_a_long_text_and_the_console_cuts_it() {
        let text = "a stray blob\n".repeat(99) + "the last";
        let said = format!(
            "tape: a.json\nblobs: {text}\ncommit abc\nagain: run\nseed 7: FAIL liveness oracle=blobs\n"
        );
        let failed = outcome(11, &said);
        assert_eq!(failed.row()["text"], text);
        let shown = failed.for_console(None);
        assert!(
            shown.lines().count() <= 25 && shown.ends_with("oracle=blobs"),
            "{shown}"
        );
        assert_eq!(
            failed.for_console(Some("a story\n")),
            "tape: a.json\na story"
        );
    }

    #[test]
    fn a_timeline_can_show_what_happens_again() {
        let check = |oracle: &str, expected: bool| {
            let output = format!("seed 7: FAIL correctness oracle={oracle} trace=-");
            assert_eq!(outcome(10, &output).can_be_shown(), expected, "{oracle}");
        };
        check("copies", true);
        check("hang", false);
        check("process", false);
        check("determinism", false);
    }
}
