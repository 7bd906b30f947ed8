//! Limits as people type and read them: quotas, IOPS and bandwidth, each of which can be `none`.

use clap::Args;
use hedgerow_admin::{Qos, QosChange};
use hedgerow_env::{ByteCount, parse_byte_count};

/// A limit, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limit(pub(crate) Option<u64>);

impl Limit {
    fn parse(text: &str, number: impl Fn(&str) -> Result<u64, String>) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "none" | "unlimited" => Ok(Self(None)),
            _ => number(text).map(|number| Self(Some(number))),
        }
    }

    /// Parses a size such as `1TiB`.
    pub(crate) fn bytes(text: &str) -> Result<Self, String> {
        Self::parse(text, |text| Ok(parse_byte_count(text)?.0))
    }

    /// Parses a rate such as `100MiB/s`.
    pub(crate) fn rate(text: &str) -> Result<Self, String> {
        Self::parse(text, crate::settings::rate)
    }

    /// Parses a number.
    pub(crate) fn count(text: &str) -> Result<Self, String> {
        let wrong = |_| format!("{text:?} is not a number such as 5000, or `none`");
        Self::parse(text, |text| text.trim().parse().map_err(wrong))
    }
}

/// The flags that set QoS limits.
#[derive(Args, Debug)]
pub(crate) struct QosFlags {
    /// Limit on the disk's requests a second, at least 10, or `none`
    #[arg(long, value_name = "N", value_parser = Limit::count)]
    max_iops: Option<Limit>,
    /// Limit on the disk's reads and writes together, such as 100MiB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = Limit::rate)]
    max_bandwidth: Option<Limit>,
}

impl QosFlags {
    /// The ids of the flags, for a group of a command.
    pub(crate) const IDS: [&str; 2] = ["max_iops", "max_bandwidth"];

    pub(crate) fn change(&self) -> QosChange {
        QosChange {
            max_iops: self.max_iops.map(|limit| limit.0),
            max_bytes_per_second: self.max_bandwidth.map(|limit| limit.0),
        }
    }
}

/// Such as `500 IOPS, 10 MiB/s`, or `none`.
pub(crate) fn qos_text(qos: &Qos) -> String {
    let iops = qos.max_iops.map(|iops| format!("{iops} IOPS"));
    let rate = (qos.max_bytes_per_second).map(|bytes| format!("{}/s", ByteCount(bytes)));
    let limits: Vec<String> = iops.into_iter().chain(rate).collect();
    match limits.is_empty() {
        true => "none".into(),
        false => limits.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_number_or_none() {
        assert_eq!(Limit::bytes("1TiB"), Ok(Limit(Some(1 << 40))));
        assert_eq!(Limit::bytes("0"), Ok(Limit(Some(0))));
        assert_eq!(Limit::rate("2M"), Limit::rate("2 MiB/s"));
        assert_eq!(Limit::count("Unlimited"), Ok(Limit(None)));
        assert!(Limit::count("-1").unwrap_err().contains("or `none`"));
    }
}
