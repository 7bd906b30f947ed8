//! The figures of a campaign, as text and as Markdown.
//!
//! Invariant: a sample that survived counts as more seeds than it has; what was not run is shown as
//! such and never as killed.

use std::collections::BTreeMap;
use std::fmt;

use super::options::Samples;
use super::record::{Clean, EARLY_SEEDS, Record, Tried};

/// The seeds within which nearly all are to be killed.
const MANY_SEEDS: u64 = 1000;

/// So many cells of the table of coverage are named: after few seeds hundreds are left.
const CELLS_NAMED: usize = 30;

/// What is known of one mutant.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// The median of the seeds-to-kill.
    Killed(u64),
    /// Most samples survived all of their seeds.
    Survived,
    /// So many seeds of each sample were tried, not enough for a median.
    Open(u64),
    Explained(String),
    NotRun,
}

struct Row {
    name: String,
    standing: Standing,
    /// Each oracle that fired, with how often.
    oracles: BTreeMap<String, usize>,
    /// Seeds to each kill, rising.
    kills: Vec<u64>,
    /// Whether the table says why no seed can kill it.
    is_explained: bool,
    /// Whether seeds were looked at for it.
    is_tried: bool,
    /// The oracle and the seed of its first kill.
    first: Option<(String, u64)>,
    /// The share of the samples' clean seeds that come to the mutant, in percent.
    reached: u64,
    cpu_s: f64,
}

/// A campaign's table.
pub(super) struct Report<'a> {
    rows: Vec<Row>,
    commit: &'a str,
    samples: Samples,
    clean: &'a Clean,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        record: &'a Record,
        catalogue: &[String],
        explained: &BTreeMap<String, String>,
    ) -> Self {
        let asked = record.clean_end().min(record.samples.end()) - record.samples.from;
        let row = |name: &String| {
            let tried = record.mutants.get(name).cloned().unwrap_or_default();
            let reached = record.clean.reached.get(name);
            let reached = reached.map_or(0, |seeds| seeds.count());
            Row {
                standing: standing(&record.samples, &tried, explained.get(name)),
                name: name.clone(),
                oracles: oracles(&tried),
                kills: kills(&record.samples, &tried),
                is_explained: explained.contains_key(name),
                is_tried: tried.end > record.samples.from,
                first: first(&tried),
                reached: (reached * 100).div_ceil(asked.max(1)),
                cpu_s: tried.cpu_s,
            }
        };
        Self {
            rows: catalogue.iter().map(row).collect(),
            commit: &record.commit,
            samples: record.samples,
            clean: &record.clean,
        }
    }

    /// The table for the documentation.
    pub(super) fn markdown(&self) -> String {
        let mut text = String::from(
            "| mutant | seeds to kill (median) | samples killed | reached by | oracles | core-seconds |\n\
             | --- | --- | --- | --- | --- | --- |\n",
        );
        for row in &self.rows {
            text.push_str(&format!(
                "| `{}` | {} | {} | {} % | {} | {:.1} |\n",
                row.name,
                row.standing_text(),
                row.kills_text(),
                row.reached,
                row.oracles_text(),
                row.cpu_s
            ));
        }
        text.push('\n');
        text.push_str(&self.summary());
        text.push('\n');
        text
    }

    fn summary(&self) -> String {
        let mut medians = Vec::new();
        let (mut survived, mut explained, mut open) = (0, 0, 0);
        for row in &self.rows {
            match row.standing {
                Standing::Killed(median) => medians.push(median),
                Standing::Survived => survived += 1,
                Standing::Explained(_) => explained += 1,
                Standing::Open(_) | Standing::NotRun => open += 1,
            }
        }
        medians.sort_unstable();
        let many = medians.iter().filter(|median| **median <= MANY_SEEDS);
        let (within, judged) = (many.count(), medians.len() + survived);
        let median = medians
            .get(medians.len().saturating_sub(1) / 2)
            .map_or_else(|| "-".into(), u64::to_string);
        let Clean {
            seeds,
            twice,
            failed,
            mended,
            ..
        } = self.clean;
        let mut text = format!(
            "{} mutants at {}: {} killed ({within} of {judged} within {MANY_SEEDS} seeds, median \
             {median}), {survived} survived {} seeds, {explained} explained, {open} not judged yet\n\
             {} false alarms in {seeds} clean seeds (besides {} that pass since), {twice} of them run \
             twice; {}",
            self.rows.len(),
            self.commit,
            medians.len(),
            self.samples.seeds,
            failed.len(),
            mended.len(),
            hit(self.clean),
        );
        for line in cells(self.clean).into_iter().chain(self.explanations()) {
            text.push('\n');
            text.push_str(&line);
        }
        text
    }

    /// How many explanations were tested, and which of them a seed disproves.
    fn explanations(&self) -> Option<String> {
        let rows = self.rows.iter();
        let tested: Vec<&Row> = rows
            .filter(|row| row.is_explained && row.is_tried)
            .collect();
        let killed = tested.iter().filter_map(|row| {
            let (oracle, seed) = row.first.as_ref()?;
            Some(format!("{} ({oracle} at seed {seed})", row.name))
        });
        let killed: Vec<String> = killed.collect();
        let mut text = format!(
            "{} explained ones were tried, {} killed all the same",
            tested.len(),
            killed.len()
        );
        if !killed.is_empty() {
            text.push_str(&format!(": {}", killed.join(", ")));
        }
        (!tested.is_empty()).then_some(text)
    }
}

/// How many cells of the table of coverage were hit.
fn hit(clean: &Clean) -> String {
    let cells = clean.cells;
    let hit = cells - clean.never_hit.len();
    let mut text = format!("{hit} of {cells} cells of faults and phases hit");
    if let Some(early) = &clean.never_hit_early {
        let hit = cells - early.len();
        text.push_str(&format!(", {hit} by the first {EARLY_SEEDS}"));
    }
    text
}

/// The cells of the table of coverage that somebody has to look at.
fn cells(clean: &Clean) -> Vec<String> {
    let early = clean.never_hit_early.iter().flatten();
    let late = early.filter(|cell| !clean.never_hit.contains(*cell));
    let lines = [
        named("never hit", clean.never_hit.iter()),
        named(
            &format!("hit after the first {EARLY_SEEDS} seeds alone"),
            late,
        ),
        named(
            "hit, although sim/src/coverage.rs says why they cannot be",
            clean.hit_although_impossible.iter(),
        ),
    ];
    lines.into_iter().flatten().collect()
}

/// The names of cells, if there are any; of many the first.
fn named<'a>(what: &str, cells: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut names: Vec<&str> = cells.map(String::as_str).collect();
    let more = names.len().saturating_sub(CELLS_NAMED);
    names.truncate(CELLS_NAMED);
    let mut text = format!("{what}: {}", names.join(", "));
    if more > 0 {
        text.push_str(&format!(" and {more} more"));
    }
    (!names.is_empty()).then_some(text)
}

impl Row {
    fn standing_text(&self) -> String {
        match &self.standing {
            Standing::Killed(median) => median.to_string(),
            Standing::Survived => "**survived**".into(),
            Standing::Open(seeds) => format!("more than {seeds} so far"),
            Standing::Explained(text) => format!("explained: {text}"),
            Standing::NotRun => "not run".into(),
        }
    }

    fn kills_text(&self) -> String {
        let kills: Vec<String> = self.kills.iter().map(u64::to_string).collect();
        kills.join(", ")
    }

    fn oracles_text(&self) -> String {
        let oracles = self.oracles.iter();
        let oracles = oracles.map(|(oracle, count)| format!("{oracle} {count}"));
        oracles.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for row in &self.rows {
            writeln!(
                formatter,
                "{:<36} {:<22} [{}] reached {} % {} {:.1} s",
                row.name,
                row.standing_text(),
                row.kills_text(),
                row.reached,
                row.oracles_text(),
                row.cpu_s
            )?;
        }
        formatter.write_str(&self.summary())
    }
}

fn first(tried: &Tried) -> Option<(String, u64)> {
    let first = tried.kills.values().min_by_key(|kill| kill.seed)?;
    Some((first.oracle.clone(), first.seed))
}

fn oracles(tried: &Tried) -> BTreeMap<String, usize> {
    let mut oracles = BTreeMap::new();
    for kill in tried.kills.values() {
        *oracles.entry(kill.oracle.clone()).or_default() += 1;
    }
    oracles
}

/// How many seeds each killed sample took, rising.
fn kills(samples: &Samples, tried: &Tried) -> Vec<u64> {
    let kills = tried.kills.values();
    let mut kills: Vec<u64> = kills.map(|kill| samples.number(kill.seed)).collect();
    kills.sort_unstable();
    kills
}

fn standing(samples: &Samples, tried: &Tried, explained: Option<&String>) -> Standing {
    // The samples that are left take as many seeds at least: this one lies in the middle.
    if let Some(median) = kills(samples, tried).get(samples.enough() - 1) {
        return Standing::Killed(*median);
    }
    match explained {
        Some(text) => Standing::Explained(text.clone()),
        None if tried.end >= samples.end() => Standing::Survived,
        None if tried.end <= samples.from => Standing::NotRun,
        None => Standing::Open((tried.end - samples.from) / samples.count),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::record::Others;
    use super::*;
    use crate::mutants::record::Kill;

    fn tried(end: u64, seeds: &[u64]) -> Tried {
        let kill = |seed: &u64| {
            let kill = Kill {
                seed: *seed,
                oracle: "copies".into(),
                kind: "correctness".into(),
            };
            (seed % 3, kill)
        };
        Tried {
            end,
            runs: end,
            cpu_s: 1.0,
            kills: seeds.iter().map(kill).collect(),
        }
    }

    #[test]
    fn of_many_cells_the_first_are_named() {
        let cells: Vec<String> = (0..=CELLS_NAMED).map(|cell| cell.to_string()).collect();
        let text = named("never hit", cells.iter()).unwrap();
        assert!(text.starts_with("never hit: 0, 1, ") && text.ends_with(", 29 and 1 more"));
        assert_eq!(named("never hit", [].iter()), None);
    }

    #[test]
    fn the_median_counts_samples_that_are_left_as_longer() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("results.json");
        let samples = Samples {
            from: 0,
            seeds: 40,
            count: 3,
        };
        let mut record = Record::open(&path, "a", &samples, Others::Refused).unwrap();
        record.clean.seeds = 50;
        record.clean.cells = 9;
        record.mutants = BTreeMap::from([
            // The second seed of the first sample, the ninth of the third.
            ("quick".into(), tried(27, &[3, 26])),
            ("slow".into(), tried(120, &[5])),
            ("open".into(), tried(30, &[7])),
            ("odd".into(), tried(120, &[8])),
        ]);
        record.clean.never_hit = ["a", "b"].map(String::from).into();
        record.clean.never_hit_early = Some(["a", "b", "c"].map(String::from).into());
        record.clean.hit_although_impossible = BTreeSet::from(["x / y".into()]);
        for seed in [3, 9] {
            let reached = &mut record.clean.reached;
            reached.entry("quick".into()).or_default().push(seed);
        }
        let names = ["quick", "slow", "open", "fine", "odd", "never"].map(String::from);
        let explained = ["fine", "odd"].map(|name| (name.to_owned(), "the same".to_owned()));
        let explained = BTreeMap::from(explained);
        let report = Report::new(&record, &names, &explained);
        let text = report.markdown();
        for line in [
            "| `quick` | 9 | 2, 9 | 4 % | copies 2 | 1.0 |",
            "| `slow` | **survived** | 2 | 0 % | copies 1 | 1.0 |",
            "| `open` | more than 10 so far | 3 | 0 % | copies 1 | 1.0 |",
            "| `fine` | explained: the same |  | 0 % |  | 0.0 |",
            "1 killed (1 of 2 within 1000 seeds, median 9), 1 survived 40 seeds, 2 explained, 2 not",
            "0 false alarms in 50 clean seeds (besides 0 that pass since), 0 of them run twice; 7 of 9 cells",
            " of faults and phases hit, 6 by the first 10000\n",
            "\nnever hit: a, b\n",
            "\nhit after the first 10000 seeds alone: c\n",
            "cannot be: x / y\n",
            "1 explained ones were tried, 1 killed all the same: odd (copies at seed 8)\n",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
