//! The simulator's runs as cases of a JUnit report.

use std::path::Path;

use hedgerow_jepsen::report::junit;

/// One run.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Case {
    /// Such as `seed 7`.
    pub(crate) name: String,
    /// Processor seconds.
    pub(crate) seconds: f64,
    /// How it failed, if it did.
    pub(crate) failure: Option<Failed>,
}

/// How a run failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failed {
    /// Whether it is a crash: JUnit's *error*. Correctness and liveness are its *failures*.
    pub(crate) crash: bool,
    /// The oracle.
    pub(crate) oracle: String,
    /// What it is, in a line.
    pub(crate) message: String,
    /// Everything that the run printed, and where its timeline is.
    pub(crate) output: String,
}

impl Failed {
    /// A failure with this exit code, of which the oracle says `text`.
    pub(crate) fn new(
        code: i32,
        oracle: &str,
        text: &str,
        mut output: String,
        page: Option<&Path>,
    ) -> Self {
        let kind = match code {
            10 => "correctness, ",
            11 => "liveness, ",
            12 => "crash, ",
            _ => "",
        };
        if let Some(page) = page {
            output.push_str(&format!("\ntimeline: {}", page.display()));
        }
        let line = text.lines().next().unwrap_or_default();
        Self {
            crash: code == 12,
            oracle: oracle.to_owned(),
            message: format!("{kind}{oracle}: {line}"),
            output,
        }
    }
}

impl Case {
    /// As the report has it.
    pub(crate) fn reported(&self) -> junit::Case {
        let run = junit::Case::new(&self.name, self.seconds);
        match &self.failure {
            None => run,
            Some(it) if it.crash => run.with_error(&it.oracle, &it.message, &it.output),
            Some(it) => run.with_failure(&it.oracle, &it.message, &it.output),
        }
    }
}

/// The document.
pub(crate) fn document(suite: &str, cases: &[Case]) -> String {
    junit::document(suite, &Vec::from_iter(cases.iter().map(Case::reported)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_reads_like_a_test_run() {
        let failed = |code, output: &str| {
            let page = (code == 12).then_some(Path::new("a.html"));
            Some(Failed::new(
                code,
                "copies",
                "lost\nall",
                output.into(),
                page,
            ))
        };
        let case = |name: &str, failure| Case {
            name: name.into(),
            seconds: 0.25,
            failure,
        };
        let cases = [
            case("seed 1", None),
            case("seed 2", failed(10, "a < b & \"c\"\u{1b}[0m\nd\n")),
            case("seed 3", failed(12, "a panic")),
        ];
        let expected = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="3" failures="1" errors="1" time="0.750">
  <testsuite name="sweep" tests="3" failures="1" errors="1" time="0.750">
    <testcase classname="sweep" name="seed 1" time="0.250"/>
    <testcase classname="sweep" name="seed 2" time="0.250">
      <failure message="correctness, copies: lost" type="copies">a &lt; b &amp; &quot;c&quot;?[0m
d</failure>
    </testcase>
    <testcase classname="sweep" name="seed 3" time="0.250">
      <error message="crash, copies: lost" type="copies">a panic
timeline: a.html</error>
    </testcase>
  </testsuite>
</testsuites>
"#;
        assert_eq!(
            document("sweep", &cases),
            expected
                .replace('?', "\u{fffd}")
                .replace("<\u{fffd}xml", "<?xml")
                .replace("\"UTF-8\"\u{fffd}>", "\"UTF-8\"?>")
        );
    }
}
