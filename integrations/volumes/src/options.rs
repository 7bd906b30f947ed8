//! [`Options`]: a volume's options, which are named like the flags of `hedgerow disk create`.
//!
//! Does not: know the allowed copies, classes or placements. The cluster checks those.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{duration, parse_disk_size};
use serde_json::{Map, Value, json};

use crate::disk::Disk;
use crate::error::{Kind, Result};
use crate::protocol::Protocol;

/// Sizes are multiples of this, which suits every block size.
pub(crate) const MIB: u64 = 1 << 20;
/// The cluster's limit.
const SIZE_BYTES_MAX: u64 = 1 << 60;
const DAY_SECONDS: u64 = 86_400;

#[derive(Clone, Copy)]
enum Form {
    Text,
    List,
    Switch,
    Number,
    Size,
    Rate,
    Duration,
    /// A time that decides what is deleted.
    Retention,
}

/// An option, its field in the API's `DiskSpec`, and the form of its value.
const OPTIONS: &[(&str, &str, Form)] = &[
    ("type", "type", Form::Text),
    // The drivers record it in the label, and do not send it to the API.
    ("protocol", "protocol", Form::Text),
    ("class", "class", Form::Text),
    ("tenant", "tenant", Form::Text),
    ("replication-factor", "replication_factor", Form::Number),
    ("placement", "placement", Form::Text),
    ("data-centres", "data_centres", Form::List),
    ("residence", "residence", Form::Text),
    ("block-size", "block_size", Form::Size),
    ("compression", "compression", Form::Switch),
    ("deduplication", "deduplication", Form::Switch),
    ("encryption", "encryption", Form::Switch),
    ("cipher", "cipher", Form::Text),
    ("client-cache", "client_cache", Form::Switch),
    ("erasure", "erasure", Form::Text),
    ("erasure-after", "erasure_after_seconds", Form::Duration),
    ("clustered", "clustered", Form::Switch),
    ("protect", "protected", Form::Switch),
    ("allow-ip", "access/ip_ranges", Form::List),
    // A key of each of a share's exports.
    ("insecure", "insecure", Form::Switch),
    ("max-iops", "qos/max_iops", Form::Number),
    ("max-bandwidth", "qos/max_bytes_per_second", Form::Rate),
    ("snapshot-every", "schedule/every_seconds", Form::Duration),
    ("snapshot-keep", "schedule/keep_seconds", Form::Retention),
    ("backup", "backup", Form::Retention),
];

/// Fields that a volume keeps for life, and that a clone takes from its parent.
pub(crate) const FIXED: [&str; 5] = [
    "type",
    "block_size",
    "deduplication",
    "encryption",
    "clustered",
];

/// Fields of the API's `DiskSpec`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options(pub(crate) Map<String, Value>);

impl Options {
    /// `own` are the options that the caller reads itself.
    pub(crate) fn parse(given: &BTreeMap<String, String>, own: &[&str]) -> Result<Self> {
        let mut fields = Map::new();
        for (key, text) in given.iter().filter(|(key, _)| !own.contains(&key.as_str())) {
            let Some((_, field, form)) = OPTIONS.iter().find(|option| option.0 == key) else {
                let names = own.iter().copied().chain(OPTIONS.iter().map(|one| one.0));
                let names = names.collect::<Vec<_>>().join(", ");
                let message = format!("unknown option {key:?}; the options are {names}");
                return Err(Kind::Invalid.because(message));
            };
            let value = value(key, text.trim(), *form)?;
            match field.split_once('/') {
                Some((outer, inner)) => fields.entry(outer).or_insert(json!({}))[inner] = value,
                None => drop(fields.insert((*field).to_owned(), value)),
            }
        }
        let mut options = Self(fields);
        options.protocol()?;
        options.combine_encryption()?;
        options.combine_schedule()?;
        Ok(options)
    }

    pub(crate) fn text(&self, field: &str) -> Option<&str> {
        self.0.get(field)?.as_str()
    }

    pub(crate) fn is_share(&self) -> bool {
        self.text("type") == Some("nfs")
    }

    /// Whether they give `disk`, or its clone, another tenant.
    pub(crate) fn moves(&self, disk: &Disk) -> bool {
        (self.text("tenant")).is_some_and(|name| Some(name) != disk.tenant.as_deref())
    }

    /// `None` if it was not given.
    pub(crate) fn protocol(&self) -> Result<Option<Protocol>> {
        self.text("protocol").map(Protocol::parse).transpose()
    }

    /// Leaves only fields that the API knows.
    pub(crate) fn take_protocol(&mut self) -> Result<Option<Protocol>> {
        let protocol = self.protocol();
        self.0.remove("protocol");
        protocol
    }

    fn combine_encryption(&mut self) -> Result<()> {
        let is_on = self.0.get("encryption").and_then(Value::as_bool);
        let cipher = match (is_on, self.0.remove("cipher")) {
            (None, None) => return Ok(()),
            (Some(false), None) => json!("none"),
            (Some(true), None) => json!("xchacha20-poly1305"),
            (Some(false), Some(_)) => {
                return Err(Kind::Invalid.because("cipher contradicts encryption=false"));
            }
            (_, Some(cipher)) => cipher,
        };
        self.0.insert("encryption".into(), cipher);
        Ok(())
    }

    fn combine_schedule(&mut self) -> Result<()> {
        let schedule = self.0.get("schedule").and_then(Value::as_object);
        match (schedule.map(Map::len), self.0.remove("backup")) {
            (None | Some(2), None) => Ok(()),
            (None, Some(keep)) => {
                let daily = json!({ "every_seconds": DAY_SECONDS, "keep_seconds": keep });
                self.0.insert("schedule".into(), daily);
                Ok(())
            }
            _ => Err(Kind::Invalid
                .because("give either backup, or both snapshot-every and snapshot-keep")),
        }
    }
}

fn value(key: &str, text: &str, form: Form) -> Result<Value> {
    let (value, advice) = match form {
        Form::Text => ((!text.is_empty()).then(|| json!(text)), "give a value"),
        Form::List => {
            let items: Vec<&str> = text.split(',').map(str::trim).collect();
            let list = (!items.contains(&"")).then(|| json!(items));
            (list, "give values separated by commas")
        }
        Form::Switch => {
            // `docker volume create -o compression` sends an empty value.
            let is_on = text.to_ascii_lowercase().parse().ok();
            let is_on = is_on.or(text.is_empty().then_some(true));
            (is_on.map(Value::Bool), "use true or false")
        }
        Form::Number => (text.parse::<u32>().ok().map(Value::from), "use a number"),
        Form::Size => return size(key, text).map(Value::from),
        Form::Rate => (
            bytes_per_second(text).map(Value::from),
            "use a rate such as 100MiB/s",
        ),
        Form::Duration => return seconds(key, duration::parse_long(text)),
        Form::Retention => return seconds(key, duration::parse_retention(text)),
    };
    value.ok_or_else(|| Kind::Invalid.because(format!("{key}={text:?}: {advice}")))
}

/// The option `size`, rounded up to whole MiB. A number without a unit is bytes, so `10` is refused:
/// rounding would turn it into a volume of 1 MiB.
pub(crate) fn volume_size(text: &str) -> Result<u64> {
    let bytes = size("size", text)?;
    if bytes < MIB && !text.contains(char::is_alphabetic) {
        let message = format!("size={text:?} has no unit: use a size such as 512MiB or 10GiB");
        return Err(Kind::Invalid.because(message));
    }
    Ok(bytes.next_multiple_of(MIB))
}

/// Bytes of `10G`, `10GB`, `10Gi` or `1.5 GiB`, rounded up. All units are binary, as in the CLI.
fn size(key: &str, text: &str) -> Result<u64> {
    let bytes = parse_disk_size(text, 1).ok().map(|size| size.0);
    let bytes = bytes.filter(|bytes| (1..=SIZE_BYTES_MAX).contains(bytes));
    let advice = "use a size such as 512MiB or 10GiB, above 0 and at most 1EiB";
    bytes.ok_or_else(|| Kind::Invalid.because(format!("{key}={text:?}: {advice}")))
}

fn bytes_per_second(text: &str) -> Option<u64> {
    let (amount, per) = text.split_once('/').unwrap_or((text, "s"));
    let is_per_second = matches!(per.trim(), "s" | "S" | "sec" | "second");
    size("", amount).ok().filter(|_| is_per_second)
}

fn seconds(key: &str, parsed: std::result::Result<Duration, String>) -> Result<Value> {
    let time = parsed.map_err(|problem| Kind::Invalid.because(format!("{key}: {problem}")))?;
    Ok(time.as_secs().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Value> {
        let pairs = line.split(' ').map(|pair| pair.split_once('=').unwrap());
        let given = pairs.map(|(key, value)| (key.into(), value.into()));
        Ok(Options::parse(&given.collect(), &["size"])?.0.into())
    }

    #[test]
    fn options_become_fields_of_the_api() {
        let line = "size=1G compression= encryption=True backup=2w max-iops=50 max-bandwidth=1.5M \
                    data-centres=ams,fra erasure=4+2 erasure-after=2h";
        let fields = json!({
            "compression": true,
            "encryption": "xchacha20-poly1305",
            "schedule": { "every_seconds": 86_400, "keep_seconds": 1_209_600 },
            "qos": { "max_iops": 50, "max_bytes_per_second": 1_572_864 },
            "data_centres": ["ams", "fra"],
            "erasure": "4+2",
            "erasure_after_seconds": 7200,
        });
        assert_eq!(parse(line).unwrap(), fields);
    }

    #[test]
    fn a_wrong_option_is_named() {
        for (line, cause) in [
            ("colour=red", "\"colour\"; the options are size, type"),
            ("protocol=fc", "iscsi or nvme"),
            ("compression=yes", "true or false"),
            ("replication-factor=-1", "a number"),
            ("snapshot-every=1h", "both"),
            ("backup=0d", "at least 1s"),
            ("backup=6m", "6mo for months"),
            (
                "snapshot-every=1m snapshot-keep=6m",
                "snapshot-keep: \"6m\"",
            ),
            ("snapshot-every=1M snapshot-keep=1y", "1mo for months"),
            ("backup=30", "with a unit"),
            ("max-bandwidth=1G/h", "a rate"),
            ("allow-ip=", "commas"),
            ("encryption=false cipher=aes-256-gcm", "contradicts"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.message.contains(cause), "{line}: {error}");
        }
    }

    #[test]
    fn times_and_rates_are_read_as_on_the_command_line() {
        let seconds = |text| value("every", text, Form::Duration).ok()?.as_u64();
        for text in ["90m", "5400s", "1.5h", "1h30m", "1 Hour 30 min"] {
            assert_eq!(seconds(text), Some(5400), "{text}");
        }
        assert_eq!(seconds("2 weeks"), Some(14 * DAY_SECONDS));
        for text in [
            "", "30", "1h30", "22:30", "h", "-1h", "1,5h", "1.5s", "5µs", "6M",
        ] {
            assert_eq!(seconds(text), None, "{text}");
        }
        for text in ["100M", "100MiB/s", "100 MB / sec"] {
            assert_eq!(bytes_per_second(text), Some(100 * MIB), "{text}");
        }
    }

    #[test]
    fn a_size_without_a_unit_is_not_rounded_up_to_the_smallest_volume() {
        for text in ["10", "1.5", "4096"] {
            let error = volume_size(text).unwrap_err();
            assert!(error.message.contains("no unit"), "{text}: {error}");
        }
        for text in ["1048576", "1M", "4k"] {
            assert_eq!(volume_size(text).unwrap(), MIB, "{text}");
        }
    }

    #[test]
    fn sizes_are_binary_and_bounded() {
        for text in ["10G", "10gb", "10Gi", " 10 GiB", "10240M", "10737418240"] {
            assert_eq!(size("size", text).unwrap(), 10 << 30, "{text}");
        }
        for text in ["", "0", "-1G", "G", "1.2.3G", "2E", "1iB", &"9".repeat(60)] {
            assert!(size("size", text).is_err(), "{text}");
        }
    }
}
