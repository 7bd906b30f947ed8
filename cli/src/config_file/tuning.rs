//! The key `memory` and the table `[tuning]`.

use hedgerow_env::{ByteCount, Tuning, parse_byte_count};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::Places;
use crate::production::Performance;

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct TuningTable {
    batch_writes: Option<bool>,
    parallel_commits: Option<bool>,
    direct_blobs: Option<bool>,
    merge_blobs: Option<bool>,
    hedge_by_member: Option<bool>,
    inline_jobs: Option<bool>,
    io_uring: Option<bool>,
    direct_io: Option<bool>,
    #[cfg(feature = "testing")]
    write_log_bytes: Option<u32>,
}

impl TuningTable {
    fn resolve(self, memory_bytes: u64) -> Performance {
        let is_on = |switch: Option<bool>| switch.unwrap_or(true);
        let mut tuning = Tuning::default();
        tuning.memory_bytes = memory_bytes;
        tuning.batch_writes = is_on(self.batch_writes);
        tuning.parallel_commits = is_on(self.parallel_commits);
        tuning.merge_blobs = is_on(self.merge_blobs);
        tuning.hedge_by_member = is_on(self.hedge_by_member);
        tuning.inline_jobs = is_on(self.inline_jobs);
        #[cfg(feature = "testing")]
        {
            tuning.write_log_bytes = self.write_log_bytes.or(tuning.write_log_bytes);
        }
        if !is_on(self.direct_blobs) {
            tuning.direct_blob_bytes = None;
        }
        Performance {
            tuning,
            io_uring: is_on(self.io_uring),
            direct_io: is_on(self.direct_io),
        }
    }
}

/// A size as text, or as a number of bytes.
pub(super) struct Size(pub(super) String);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl Visitor<'_> for Either {
            type Value = Size;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("a size such as \"1GiB\"")
            }

            fn visit_str<E>(self, text: &str) -> Result<Size, E> {
                Ok(Size(text.to_owned()))
            }

            fn visit_i64<E>(self, bytes: i64) -> Result<Size, E> {
                Ok(Size(bytes.to_string()))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

/// Every optimisation on, within the memory limit `text`; or what is wrong with that.
pub(crate) fn performance_within(text: &str) -> Result<Performance, String> {
    Ok(TuningTable::default().resolve(parse_memory(text)?))
}

fn parse_memory(text: &str) -> Result<u64, String> {
    let (size, least) = (parse_byte_count(text)?, ByteCount(Tuning::MEMORY_MIN));
    if size < least {
        return Err(format!(
            "{size} is too little: a node needs at least {least}; write a size such as \"1GiB\""
        ));
    }
    Ok(size.0)
}

pub(super) fn resolve(
    places: &mut Places<'_>,
    memory: Option<Spanned<Size>>,
    table: TuningTable,
) -> anyhow::Result<Performance> {
    let memory = memory.map(|size| parse_memory(&places.take("memory", 0, size).0));
    let memory = memory.unwrap_or(Ok(Tuning::MEMORY_DEFAULT));
    Ok(table.resolve(memory.map_err(|problem| places.wrong("memory", 0, &problem))?))
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    const EXAMPLE: &str = include_str!("../../../docs/operations/node.example.toml");
    const MEMORY: &str = "memory = \"1GiB\"";

    fn with_memory(line: &str) -> Result<u64, String> {
        let file = parse(&EXAMPLE.replacen(MEMORY, line, 1));
        let file = file.map_err(|error| format!("{error:#}"))?;
        Ok(file.performance.tuning.memory_bytes)
    }

    #[test]
    fn memory_has_a_default_and_a_minimum() {
        assert_eq!(with_memory(""), Ok(1 << 30));
        assert_eq!(with_memory("memory = '128 MB'"), Ok(128 << 20));
        assert_eq!(with_memory("memory = 268_435_456"), Ok(256 << 20));
        let line = EXAMPLE[..EXAMPLE.find(MEMORY).unwrap()].lines().count() + 1;
        for (value, problem) in [
            (
                "'127MiB'",
                "127 MiB is too little: a node needs at least 128 MiB",
            ),
            ("512", "512 B is too little"),
            ("-1", "\"-1\" is not a size"),
            ("'50%'", "unknown unit"),
        ] {
            let error = with_memory(&format!("memory = {value}")).unwrap_err();
            let expected = format!("line {line}: memory: {problem}");
            assert!(error.contains(&expected), "{expected} in {error}");
        }
    }

    #[test]
    fn each_switch_of_the_example_turns_off_its_own_optimisation() {
        type Off = fn(&mut Performance);
        assert_eq!(parse(EXAMPLE).unwrap().performance, Performance::default());
        let switches: [(&str, Off); 8] = [
            ("batch_writes", |all| all.tuning.batch_writes = false),
            ("parallel_commits", |all| {
                all.tuning.parallel_commits = false
            }),
            ("direct_blobs", |all| all.tuning.direct_blob_bytes = None),
            ("merge_blobs", |all| all.tuning.merge_blobs = false),
            ("hedge_by_member", |all| all.tuning.hedge_by_member = false),
            ("inline_jobs", |all| all.tuning.inline_jobs = false),
            ("io_uring", |all| all.io_uring = false),
            ("direct_io", |all| all.direct_io = false),
        ];
        for (key, turn_off) in switches {
            assert!(EXAMPLE.contains(&format!("# {key} = true")), "{key}");
            let mut expected = Performance::default();
            turn_off(&mut expected);
            let file = parse(&format!("{EXAMPLE}[tuning]\n{key} = false")).unwrap();
            assert_eq!(file.performance, expected, "{key}");
        }
    }
}
