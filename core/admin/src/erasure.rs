//! The JSON forms of erasure coding: the scheme that a request asks for, and how much is coded.

use std::str::FromStr;

use hedgerow_env::{ByteCount, Scheme};
use hedgerow_protocol::{CodedUsage, DiskReplication, Erasure};
use serde::{Deserialize, Deserializer, Serialize, de};
use utoipa::ToSchema;

use crate::health::DISK_WARNINGS_MAX;
use crate::{Alert, AlertKind, ClusterStatus, Severity};

/// The scheme that a request asks for; `None` turns erasure coding off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasureSetting(pub Option<Scheme>);

impl FromStr for ErasureSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scheme = (text != "off").then(|| text.parse::<Scheme>()).transpose();
        let unknown = |_| "erasure: expected one of 2+1, 2+2, 4+2, off".to_owned();
        scheme.map(Self).map_err(unknown)
    }
}

impl<'de> Deserialize<'de> for ErasureSetting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

/// How much of what a disk wrote is erasure-coded. Bytes are stored bytes, and include its snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Coding {
    /// Live data in fragments, without parity.
    pub coded_bytes: u64,
    /// Live data that has yet to take the form that the policy asks for, counted once.
    pub waiting_bytes: u64,
    /// Overwritten and deleted data that is still in fragments, without parity.
    pub dead_bytes: u64,
    /// The raw space that all fragments take, with parity and dead data.
    pub fragment_bytes: u64,
    /// Why some data cannot be converted now, or stays as copies.
    pub obstacle: Option<String>,
}

impl From<CodedUsage> for Coding {
    fn from(usage: CodedUsage) -> Self {
        Self {
            coded_bytes: usage.coded_bytes,
            waiting_bytes: usage.waiting_bytes,
            dead_bytes: usage.dead_bytes,
            fragment_bytes: usage.fragment_bytes,
            obstacle: usage.obstacle,
        }
    }
}

impl Coding {
    /// No shard reports on a disk that has not been written to.
    pub(crate) fn of(copies: Option<&DiskReplication>, erasure: Option<Erasure>) -> Option<Self> {
        let reported = copies?.coded().map(Self::from);
        reported.or_else(|| erasure.map(|_| Self::default()))
    }

    /// What holds waiting data back, for people.
    #[must_use]
    pub fn blockage(&self) -> Option<String> {
        let obstacle = self.obstacle.as_ref().filter(|_| self.waiting_bytes > 0)?;
        let bytes = ByteCount(self.waiting_bytes);
        Some(format!(
            "the conversion of {bytes} to or from fragments waits: {obstacle}"
        ))
    }
}

/// An alert for each of the first disks whose waiting data is held back.
pub(crate) fn alerts(status: &ClusterStatus) -> impl Iterator<Item = Alert> {
    let alerts = status
        .outlook
        .disk_coding
        .iter()
        .filter_map(|(name, coding)| {
            let message = format!("disk {name}: {}", coding.blockage()?);
            let kind = AlertKind::CodingBlocked;
            Some(Alert::new(kind, Severity::Warning, name, message))
        });
    alerts.take(DISK_WARNINGS_MAX)
}
