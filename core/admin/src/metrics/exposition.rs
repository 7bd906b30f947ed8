//! [`Exposition`]: builds Prometheus's text format, version 0.0.4.
//!
//! Invariants: the samples of a metric follow its one `HELP` and `TYPE`, in whichever order they
//! were added; a label value cannot end its sample or begin another.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};

use hedgerow_env::metrics::{Distribution, Snapshot, Unit};

/// Label names with their values.
type Labels<'a> = [(&'a str, &'a str)];

/// A page of metrics; [`Display`] prints it.
#[derive(Debug, Default)]
pub struct Exposition {
    /// The text of each metric, by name.
    families: BTreeMap<&'static str, String>,
}

impl Exposition {
    /// Adds a sample of a counter, whose name ends in `_total`.
    pub fn counter(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &Labels<'_>,
        value: impl Display,
    ) {
        let text = self.family(name, help, "counter");
        sample(text, (name, ""), labels, None, value);
    }

    /// Adds a sample of a gauge.
    pub fn gauge(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &Labels<'_>,
        value: impl Display,
    ) {
        let text = self.family(name, help, "gauge");
        sample(text, (name, ""), labels, None, value);
    }

    /// Adds a series of a histogram. Microseconds are printed as seconds.
    pub fn histogram(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &Labels<'_>,
        values: &Distribution,
    ) {
        let scaled = |value: u64| match values.unit {
            Unit::Microseconds => super::seconds(value),
            Unit::Bytes => value as f64,
        };
        let text = self.family(name, help, "histogram");
        for (bound, count) in &values.buckets {
            let bound = scaled(*bound).to_string();
            sample(text, (name, "_bucket"), labels, Some(&bound), count);
        }
        sample(text, (name, "_bucket"), labels, Some("+Inf"), values.count);
        sample(text, (name, "_sum"), labels, None, scaled(values.sum));
        sample(text, (name, "_count"), labels, None, values.count);
    }

    /// Adds every series of a registry, with `common` before its own labels.
    pub fn registry(&mut self, snapshot: &Snapshot, common: &Labels<'_>) {
        fn joined<'a>(
            common: &Labels<'a>,
            own: &'a [(&'static str, String)],
        ) -> Vec<(&'a str, &'a str)> {
            let own = own.iter().map(|(label, value)| (*label, value.as_str()));
            common.iter().copied().chain(own).collect()
        }
        for family in &snapshot.counters {
            for (labels, value) in &family.series {
                self.counter(family.name, family.help, &joined(common, labels), value);
            }
        }
        for family in &snapshot.histograms {
            for (labels, values) in &family.series {
                self.histogram(family.name, family.help, &joined(common, labels), values);
            }
        }
    }

    fn family(&mut self, name: &'static str, help: &str, kind: &str) -> &mut String {
        self.families.entry(name).or_insert_with(|| {
            let help = help.replace('\\', r"\\").replace('\n', r"\n");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
        })
    }
}

impl Display for Exposition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut families = self.families.values();
        families.try_for_each(|text| formatter.write_str(text))
    }
}

fn sample(
    text: &mut String,
    (name, suffix): (&str, &str),
    labels: &Labels<'_>,
    bound: Option<&str>,
    value: impl Display,
) {
    text.extend([name, suffix]);
    let mut separator = "{";
    for (label, value) in labels
        .iter()
        .copied()
        .chain(bound.map(|bound| ("le", bound)))
    {
        text.extend([separator, label, "=\""]);
        value.chars().for_each(|c| escape(text, c));
        text.push('"');
        separator = ",";
    }
    let end = if separator == "," { "}" } else { "" };
    writeln!(text, "{end} {value}").expect("writing to memory");
}

fn escape(text: &mut String, c: char) {
    match c {
        '\\' => text.push_str(r"\\"),
        '"' => text.push_str("\\\""),
        '\n' => text.push_str(r"\n"),
        // The format has no escape for these, and a terminal would act on them.
        c if c.is_control() => text.push_str(&format!(r"\\u{{{:x}}}", u32::from(c))),
        c => text.push(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_under_one_header_and_values_are_escaped() {
        let mut page = Exposition::default();
        page.gauge("b", "Two.", &[("node", "x\"} 1\nb{a=\"\\\u{1b}")], 1);
        page.counter("a_total", "One.", &[], 2);
        page.gauge("b", "Two.", &[("node", "größe"), ("pool", "")], 0.5);
        let expected = r#"# HELP a_total One.
# TYPE a_total counter
a_total 2
# HELP b Two.
# TYPE b gauge
b{node="x\"} 1\nb{a=\"\\\\u{1b}"} 1
b{node="größe",pool=""} 0.5
"#;
        assert_eq!(page.to_string(), expected);
    }

    #[test]
    fn a_histogram_is_in_seconds_and_ends_at_infinity() {
        let values = Distribution {
            unit: Unit::Microseconds,
            buckets: vec![(128, 1)],
            count: 2,
            sum: 1_500_000,
        };
        let mut page = Exposition::default();
        page.histogram("t_seconds", "Time.", &[("op", "read")], &values);
        let expected = r#"# HELP t_seconds Time.
# TYPE t_seconds histogram
t_seconds_bucket{op="read",le="0.000128"} 1
t_seconds_bucket{op="read",le="+Inf"} 2
t_seconds_sum{op="read"} 1.5
t_seconds_count{op="read"} 2
"#;
        assert_eq!(page.to_string(), expected);
    }
}
