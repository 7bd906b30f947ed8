//! JUnit's XML, which CI systems read: one suite, with one case for each run.
//!
//! Invariant: any text yields a well-formed document.

/// One run.
#[derive(Debug, Clone, PartialEq)]
pub struct Case {
    name: String,
    seconds: f64,
    problem: Option<Problem>,
    output: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Problem {
    /// The element: `failure`, `error` or `skipped`.
    tag: &'static str,
    kind: String,
    message: String,
    details: String,
}

impl Case {
    /// A run that took `seconds` and passed.
    #[must_use]
    pub fn new(name: &str, seconds: f64) -> Self {
        Self {
            name: name.to_owned(),
            seconds,
            problem: None,
            output: String::new(),
        }
    }

    /// The same run as JUnit's *failure*: a check found something wrong.
    #[must_use]
    pub fn with_failure(self, kind: &str, message: &str, details: &str) -> Self {
        self.with("failure", kind, message, details)
    }

    /// The same run as JUnit's *error*: it did not get as far as passing or failing.
    #[must_use]
    pub fn with_error(self, kind: &str, message: &str, details: &str) -> Self {
        self.with("error", kind, message, details)
    }

    /// The same run as JUnit's *skipped*: it has not failed, and is no pass either.
    #[must_use]
    pub fn skipped(self, message: &str) -> Self {
        self.with("skipped", "", message, "")
    }

    /// The same run with this text as its `system-out`.
    #[must_use]
    pub fn with_output(mut self, text: &str) -> Self {
        text.clone_into(&mut self.output);
        self
    }

    fn with(mut self, tag: &'static str, kind: &str, message: &str, details: &str) -> Self {
        self.problem = Some(Problem {
            tag,
            kind: kind.to_owned(),
            message: message.to_owned(),
            details: details.trim_end().to_owned(),
        });
        self
    }

    /// `suite` is escaped already.
    fn element(&self, suite: &str) -> String {
        let head = format!(
            "    <testcase classname=\"{suite}\" name=\"{}\" time=\"{:.3}\"",
            escaped(&self.name),
            self.seconds
        );
        let mut children = Vec::from_iter(self.problem.iter().map(Problem::element));
        if !self.output.is_empty() {
            let output = escaped(&self.output);
            children.push(format!("<system-out>{output}</system-out>"));
        }
        if children.is_empty() {
            return format!("{head}/>\n");
        }
        format!(
            "{head}>\n      {}\n    </testcase>\n",
            children.join("\n      ")
        )
    }
}

impl Problem {
    fn element(&self) -> String {
        let (tag, message) = (self.tag, escaped(&self.message));
        if tag == "skipped" {
            return format!("<{tag} message=\"{message}\"/>");
        }
        let (kind, details) = (escaped(&self.kind), escaped(&self.details));
        format!("<{tag} message=\"{message}\" type=\"{kind}\">{details}</{tag}>")
    }
}

/// The document.
#[must_use]
pub fn document(suite: &str, cases: &[Case]) -> String {
    let count = |tag: &str| {
        let problems = cases.iter().filter_map(|case| case.problem.as_ref());
        problems.filter(|problem| problem.tag == tag).count()
    };
    let seconds: f64 = cases.iter().map(|case| case.seconds).sum();
    let skipped = match count("skipped") {
        0 => String::new(),
        count => format!(" skipped=\"{count}\""),
    };
    let counts = format!(
        "tests=\"{}\" failures=\"{}\" errors=\"{}\"{skipped} time=\"{seconds:.3}\"",
        cases.len(),
        count("failure"),
        count("error")
    );
    let suite = escaped(suite);
    let elements: String = cases.iter().map(|case| case.element(&suite)).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n  \
         <testsuite name=\"{suite}\" {counts}>\n{elements}  </testsuite>\n</testsuites>\n"
    )
}

/// Text as XML has it; characters that XML 1.0 cannot hold become U+FFFD.
fn escaped(text: &str) -> String {
    let is_illegal = |letter: char| match letter {
        '\n' | '\t' => false,
        _ => letter < ' ' || matches!(letter, '\u{fffe}' | '\u{ffff}'),
    };
    quick_xml::escape::escape(text).replace(is_illegal, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_that_passes_can_carry_a_warning() {
        let text = document("run", &[Case::new("a", 1.0).with_output("warning: 1 < 2")]);
        assert!(text.contains("errors=\"0\" time"), "{text}");
        assert!(text.contains("<system-out>warning: 1 &lt; 2</system-out>"));
    }
}
