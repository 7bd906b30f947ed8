//! JUnit's XML, which CI systems read: one suite, with one case for each run.
//!
//! Invariant: any text yields a well-formed document.

/// One run.
#[derive(Debug, Clone, PartialEq)]
pub struct Case {
    name: String,
    seconds: f64,
    problem: Option<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Problem {
    /// The element: `failure` or `error`.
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
        let Some(problem) = &self.problem else {
            return format!("{head}/>\n");
        };
        let tag = problem.tag;
        format!(
            "{head}>\n      <{tag} message=\"{}\" type=\"{}\">{}</{tag}>\n    </testcase>\n",
            escaped(&problem.message),
            escaped(&problem.kind),
            escaped(&problem.details)
        )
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
    let counts = format!(
        "tests=\"{}\" failures=\"{}\" errors=\"{}\" time=\"{seconds:.3}\"",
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
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' | '\t' => out.push(letter),
            '\u{fffe}' | '\u{ffff}' => out.push('\u{fffd}'),
            control if control < ' ' => out.push('\u{fffd}'),
            other => out.push(other),
        }
    }
    out
}
