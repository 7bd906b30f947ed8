//! [`ConfiguredExports`]: the disks and shares that a node's configuration lets it export.
//!
//! Invariant: it is never stored, and is sent in fields that older nodes ignore.

use std::collections::BTreeSet;

use crate::NodeConditions;

/// The fields of [`NodeConditions`] with the names of disks and of shares, separated by spaces.
const TAG_EXPORTED_DISKS: u16 = 480;
const TAG_EXPORTED_SHARES: u16 = 481;
/// Stands for every name. No disk can be called so.
const ALL: &str = "*";

/// The names that some gateways export. It is empty for a node without such a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExportedNames(BTreeSet<String>);

impl ExportedNames {
    /// Adds a gateway's list, or every name for `None`.
    pub fn add(&mut self, names: Option<&[String]>) {
        match names {
            Some(names) => self.0.extend(names.iter().cloned()),
            None => self.0.extend([ALL.to_owned()]),
        }
    }

    /// Whether some gateway exports `name`.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(ALL) || self.0.contains(name)
    }

    /// Whether no gateway exports anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What a node's gateways are configured to export, whether or not they have started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfiguredExports {
    /// Over iSCSI, NVMe/TCP or NBD.
    pub disks: ExportedNames,
    /// Over NFS.
    pub shares: ExportedNames,
}

impl ConfiguredExports {
    /// Those in a node's report; `None` from an older release.
    #[must_use]
    pub fn attached_to(report: &NodeConditions) -> Option<Self> {
        let names = |tag| {
            let text = str::from_utf8(report.extensions.get(tag)?).ok()?;
            let names = text.split_whitespace().map(str::to_owned);
            Some(ExportedNames(names.collect()))
        };
        Some(Self {
            disks: names(TAG_EXPORTED_DISKS)?,
            shares: names(TAG_EXPORTED_SHARES)?,
        })
    }

    /// Puts them into a node's report.
    pub fn attach_to(&self, report: &mut NodeConditions) {
        for (tag, names) in [
            (TAG_EXPORTED_DISKS, &self.disks),
            (TAG_EXPORTED_SHARES, &self.shares),
        ] {
            let text = Vec::from_iter(names.0.iter().map(String::as_str)).join(" ");
            report.extensions.set(tag, text.into_bytes());
        }
    }
}
