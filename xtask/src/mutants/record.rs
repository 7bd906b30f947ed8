//! What a campaign has found so far, in a file that is replaced whole after every finding.
//!
//! Invariants: the file names the sources that its results are of and the samples of seeds; it is
//! never added to under others, but for what was seen to stand there ([`super::carry`]). A file that
//! was written half is never seen: it is renamed into place.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use super::carry::Changes;
use super::options::Samples;
use super::sources::commit;

/// Of the file. One of another version is of other sources, too.
const VERSION: u32 = 3;

/// After so many clean seeds it is noted which cells of the table of coverage were never hit, whatever comes later.
pub(super) const EARLY_SEEDS: u64 = 10_000;

/// A seed that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kill {
    pub(super) seed: u64,
    pub(super) oracle: String,
    /// `correctness`, `liveness`, `crash` or `hang`.
    pub(super) kind: String,
}

/// What is known of one mutant.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Tried {
    /// Every seed below was run, or goes the same way without the mutant, or belongs to a sample that was
    /// killed before.
    pub(super) end: u64,
    /// How many of them were run.
    pub(super) runs: u64,
    pub(super) cpu_s: f64,
    /// By sample.
    pub(super) kills: BTreeMap<u64, Kill>,
}

/// Seeds that were run without any mutant, from the first of all samples on.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Clean {
    /// How many.
    pub(super) seeds: u64,
    /// How many of them twice, with their traces compared.
    pub(super) twice: u64,
    pub(super) cpu_s: f64,
    pub(super) virtual_s: f64,
    /// Everyone that failed, with its oracle: false alarms, or bugs.
    pub(super) failed: BTreeMap<u64, String>,
    /// Those that failed with earlier sources and pass since.
    #[serde(default)]
    pub(super) mended: BTreeMap<u64, String>,
    /// Cells of the table of coverage: how many there are, and those that no seed has hit.
    pub(super) cells: usize,
    pub(super) never_hit: BTreeSet<String>,
    /// Those that none of the first [`EARLY_SEEDS`] had hit, if there were as many.
    #[serde(default)]
    pub(super) never_hit_early: Option<BTreeSet<String>>,
    /// Cells that a seed has hit although `sim/src/coverage.rs` says why none can.
    #[serde(default)]
    pub(super) hit_although_impossible: BTreeSet<String>,
    /// By mutant, the seeds of its samples that come to a place where it is planted.
    pub(super) reached: BTreeMap<String, SeedSet>,
    /// The traces of the first seeds, by which other sources show that they behave alike.
    #[serde(default)]
    pub(super) traces: Vec<String>,
}

/// Rising seeds, kept as ranges: most mutants are reached by every seed, or by few.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SeedSet(Vec<(u64, u64)>);

impl SeedSet {
    /// Adds a seed above all others.
    pub(super) fn push(&mut self, seed: u64) {
        match self.0.last_mut() {
            Some((_, end)) if *end == seed => *end += 1,
            _ => self.0.push((seed, seed + 1)),
        }
    }

    pub(super) fn contains(&self, seed: u64) -> bool {
        let after = self.0.partition_point(|(first, _)| *first <= seed);
        after > 0 && seed < self.0[after - 1].1
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }
}

/// Digits of the numbers in a written [`SeedSet`]: five bits each, the lowest first; those with 32 on top are not the last.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// As lengths: so many seeds left out, so many there, and so on.
impl Serialize for SeedSet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut text, mut last) = (String::new(), 0);
        for edge in self.0.iter().flat_map(|(first, end)| [*first, *end]) {
            let mut length = edge - last;
            while length >= 32 {
                text.push(char::from(
                    DIGITS[usize::try_from(32 + length % 32).expect("small")],
                ));
                length /= 32;
            }
            text.push(char::from(DIGITS[usize::try_from(length).expect("small")]));
            last = edge;
        }
        serializer.serialize_str(&text)
    }
}

impl<'de> Deserialize<'de> for SeedSet {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let odd = || serde::de::Error::custom("no set of seeds");
        let (mut edges, mut last, mut length, mut shift) = (Vec::new(), 0_u64, 0_u64, 0);
        for byte in String::deserialize(deserializer)?.bytes() {
            let digit = DIGITS.iter().position(|digit| *digit == byte);
            let digit = u64::try_from(digit.ok_or_else(odd)?).expect("small");
            if shift > 55 {
                return Err(odd());
            }
            length |= (digit % 32) << shift;
            shift += 5;
            if digit < 32 {
                last += length;
                edges.push(last);
                (length, shift) = (0, 0);
            }
        }
        let (ranges, rest) = edges.as_chunks();
        if !rest.is_empty() || shift > 0 {
            return Err(odd());
        }
        Ok(Self(
            ranges.iter().map(|[first, end]| (*first, *end)).collect(),
        ))
    }
}

/// The results of a campaign.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(skip)]
    path: PathBuf,
    version: u32,
    source: String,
    pub(super) commit: String,
    /// Those whose results were carried over, the oldest first.
    #[serde(default)]
    alike: Vec<String>,
    pub(super) samples: Samples,
    pub(super) clean: Clean,
    pub(super) mutants: BTreeMap<String, Tried>,
}

/// What becomes of results of other sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    /// The campaign does not begin.
    Refused,
    /// They are given up.
    GivenUp,
    /// They are taken, and whoever asks sees to it that they may be.
    Taken,
}

impl Record {
    /// The record in `path`, or a new one. One of more seeds a sample will do.
    pub(super) fn open(
        path: &Path,
        source: &str,
        samples: &Samples,
        others: Others,
    ) -> anyhow::Result<Self> {
        let fresh = Self {
            path: path.to_owned(),
            version: VERSION,
            source: source.to_owned(),
            commit: commit(),
            alike: Vec::new(),
            samples: *samples,
            clean: Clean::default(),
            mutants: BTreeMap::new(),
        };
        let text = match std::fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(fresh),
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        let found = serde_json::from_str::<Self>(&text);
        if others == Others::GivenUp && found.as_ref().map_or(true, |found| found.source != source)
        {
            return Ok(fresh);
        }
        let found = found.with_context(|| format!("{}: no results of a campaign", path.display()));
        let found = Self {
            path: fresh.path,
            ..found?
        };
        let is_other = found.source != source && others != Others::Taken;
        if is_other || found.version != VERSION {
            bail!(
                "{}: its results are of other sources ({}): --carry them if these behave alike, begin --anew, \
                 or name another file with --resume",
                path.display(),
                found.commit
            );
        }
        let asked = Samples {
            seeds: found.samples.seeds,
            ..*samples
        };
        if found.samples != asked || samples.seeds > found.samples.seeds {
            bail!(
                "{}: its results are of {} samples of {} seeds from {} on: ask for the same or for fewer seeds, \
                 or name another file with --resume",
                path.display(),
                found.samples.count,
                found.samples.seeds,
                found.samples.from
            );
        }
        Ok(found)
    }

    /// The record in `path`, of whatever sources.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        serde_json::from_str(&text)
            .with_context(|| format!("{}: no results of a campaign", path.display()))
    }

    /// Replaces the file.
    pub(super) fn save(&self) -> anyhow::Result<()> {
        if let Some(folder) = self.path.parent() {
            std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        }
        let new = self.path.with_extension("new");
        std::fs::write(&new, format!("{}\n", serde_json::to_string_pretty(self)?))?;
        std::fs::rename(&new, &self.path)?;
        Ok(())
    }

    /// Whether its results are of other sources.
    pub(super) fn is_of_others(&self, source: &str) -> bool {
        self.source != source
    }

    /// Makes its results those of other sources, as far as these changes leave them standing.
    pub(super) fn carry(&mut self, source: &str, changes: Changes) -> anyhow::Result<()> {
        let clean = &mut self.clean;
        let is_mended = |seed: &u64, _: &mut String| changes.mended.contains(seed);
        clean.mended.extend(clean.failed.extract_if(.., is_mended));
        match changes.traces {
            Some(traces) => clean.traces = traces,
            None => {
                *clean = Clean {
                    mended: std::mem::take(&mut clean.mended),
                    ..Clean::default()
                }
            }
        }
        let stands = |name: &String, _: &mut Tried| !changes.anew.contains(name);
        self.mutants.retain(stands);
        source.clone_into(&mut self.source);
        self.alike
            .push(std::mem::replace(&mut self.commit, commit()));
        self.save()
    }

    /// The end of the seeds that were run without a mutant.
    pub(super) fn clean_end(&self) -> u64 {
        self.samples.from + self.clean.seeds
    }

    /// Whether a seed can show a mutant: it comes to where that is planted, and passes without.
    pub(super) fn may_show(&self, mutant: &str, seed: u64) -> bool {
        let reached = self.clean.reached.get(mutant);
        reached.is_some_and(|seeds| seeds.contains(seed)) && !self.clean.failed.contains_key(&seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_kept_as_ranges() {
        let mut seeds = SeedSet::default();
        for seed in [3, 7, 8, 9, 20] {
            seeds.push(seed);
        }
        let text = serde_json::to_string(&seeds).unwrap();
        assert_eq!(text, "\"DBDDKB\"");
        assert_eq!(serde_json::from_str::<SeedSet>(&text).unwrap(), seeds);
        let held: Vec<u64> = (0..30).filter(|seed| seeds.contains(*seed)).collect();
        assert_eq!(held, [3, 7, 8, 9, 20]);
        assert_eq!(seeds.count(), 5);
        let far = SeedSet(vec![
            (0, 31),
            (63, 95),
            (5_000, 6_024),
            (1 << 40, (1 << 40) + 1),
        ]);
        let text = serde_json::to_string(&far).unwrap();
        assert_eq!(serde_json::from_str::<SeedSet>(&text).unwrap(), far);
    }

    #[test]
    fn results_are_gone_on_with_and_never_mixed_with_those_of_other_sources() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        let path = folder.join("results.json");
        let samples = Samples {
            from: 0,
            seeds: 40,
            count: 5,
        };
        let mut record = Record::open(&path, "a", &samples, Others::Refused).unwrap();
        let kill = Kill {
            seed: 3,
            oracle: "copies".into(),
            kind: "correctness".into(),
        };
        let tried = Tried {
            end: 4,
            runs: 4,
            cpu_s: 8.5,
            kills: BTreeMap::from([(3, kill)]),
        };
        record.mutants.insert("m".into(), tried);
        record.clean.failed.insert(7, "service".into());
        record.clean.reached.entry("m".into()).or_default().push(3);
        record.save().unwrap();
        let mut again = Record::open(&path, "a", &samples, Others::Refused).unwrap();
        assert_eq!(again.mutants, record.mutants);
        assert_eq!(again.clean, record.clean);
        assert!(again.may_show("m", 3) && !again.may_show("m", 4) && !again.may_show("n", 3));
        let other = Record::open(&path, "b", &samples, Others::Refused).unwrap_err();
        assert!(other.to_string().contains("other sources"), "{other}");
        let taken = Record::open(&path, "b", &samples, Others::Taken).unwrap();
        assert!(taken.is_of_others("b") && taken.mutants == record.mutants);
        again.clean.failed.insert(8, "copies".into());
        let changes = Changes {
            mended: BTreeSet::from([7]),
            traces: Some(vec!["x".into()]),
            anew: BTreeSet::new(),
        };
        again.carry("b", changes).unwrap();
        let carried = Record::open(&path, "b", &samples, Others::Refused).unwrap();
        assert_eq!(carried.clean.failed, BTreeMap::from([(8, "copies".into())]));
        assert_eq!(
            carried.clean.mended,
            BTreeMap::from([(7, "service".into())])
        );
        assert_eq!(carried.clean.traces, ["x"]);
        let mut carried = carried;
        let changes = Changes {
            mended: BTreeSet::new(),
            traces: None,
            anew: BTreeSet::from(["m".into()]),
        };
        carried.carry("b", changes).unwrap();
        assert!(carried.mutants.is_empty() && carried.clean.failed.is_empty());
        assert!(carried.clean.traces.is_empty() && carried.clean.mended.contains_key(&7));
        let fewer = Samples {
            seeds: 30,
            ..samples
        };
        let found = Record::open(&path, "b", &fewer, Others::Refused).unwrap();
        assert_eq!(found.samples, samples, "the file keeps its own");
        let fresh = Record::open(&path, "c", &samples, Others::GivenUp).unwrap();
        assert!(fresh.mutants.is_empty());
        let wider = Samples {
            seeds: 50,
            ..samples
        };
        let other = Record::open(&path, "b", &wider, Others::Refused).unwrap_err();
        assert!(other.to_string().contains("40 seeds"), "{other}");
    }
}
