//! [`PolicyFlags`]: the policy flags that the commands of disks, clones, buckets and classes share.
//!
//! A command adapts their help and syntax by giving one of the `for_*` functions to `mut_args`.
//! Does not: declare the flags that are fixed at creation ([`FixedFlags`] does).

#[cfg(test)]
mod tests;

use clap::builder::BoolishValueParser;
use clap::{Arg, Args, ValueEnum};
use hedgerow_admin::{AdminClient, AdminError, ErasureSetting, PolicyFields};
use hedgerow_protocol::{Codec, PlacementRule, Residence};

use super::erasure;
use super::services::FixedFlags;

/// The part of a policy that can change on an existing disk.
#[derive(Args, Debug)]
pub(crate) struct PolicyFlags {
    /// Number of copies of the data, 1 to 6
    #[arg(long)]
    replication_factor: Option<u8>,
    /// Spread the copies over nodes, racks or data centres
    #[arg(long, value_enum)]
    placement: Option<Placement>,
    /// The kind of device that stores the data; `auto` moves it by use
    #[arg(long, value_enum)]
    residence: Option<ResidenceName>,
    /// Compress data inline; `--compression=false` turns it off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = BoolishValueParser::new())]
    compression: Option<bool>,
    /// Compress with this codec; the default is Snappy. zstd saves more space, and costs more CPU time
    #[arg(long, value_enum)]
    codec: Option<CodecName>,
    /// Cache blocks on the proxies' local flash (`[cache]`); `--client-cache=false` turns it off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = BoolishValueParser::new())]
    client_cache: Option<bool>,
    /// Store cold data and large objects as data and parity fragments: 2+1, 2+2, 4+2 or off
    #[arg(long, value_name = "SCHEME")]
    erasure: Option<ErasureSetting>,
    /// Code copies once they are this old, 1s to 365d; the default is 1h
    #[arg(long, value_name = "DURATION", value_parser = erasure::after_seconds)]
    erasure_after: Option<u32>,
    /// Do not ask for confirmation of `--erasure 2+1` on three nodes (only a terminal is asked)
    #[arg(long, short)]
    pub(super) yes: bool,
}

impl PolicyFlags {
    /// The ids of the flags, for a group of a command.
    pub(crate) const IDS: [&str; 8] = [
        "replication_factor",
        "placement",
        "residence",
        "compression",
        "codec",
        "client_cache",
        "erasure",
        "erasure_after",
    ];

    /// The policy that the flags ask for.
    pub(crate) fn fields(&self) -> PolicyFields {
        let mut fields = PolicyFields::default();
        fields.replication_factor = self.replication_factor;
        fields.placement = self.placement.map(Into::into);
        fields.residence = self.residence.map(Into::into);
        fields.compression = self.compression;
        fields.codec = self.codec.map(Into::into);
        fields.client_cache = self.client_cache;
        fields.erasure = self.erasure;
        fields.erasure_after_seconds = self.erasure_after;
        fields
    }

    /// The same, with the fields that are fixed at creation.
    pub(crate) fn fields_with(
        &self,
        fixed: &FixedFlags,
        block_size: Option<u32>,
    ) -> Result<PolicyFields, AdminError> {
        let mut fields = self.fields();
        fields.deduplication = fixed.deduplication;
        fields.encryption = fixed.encryption()?;
        fields.block_size = block_size;
        Ok(fields)
    }

    /// Refuses flags that contradict each other, before a command has changed anything. Then has a
    /// person confirm a scheme that the cluster could not heal.
    pub(crate) async fn confirm(&self, client: &AdminClient) -> anyhow::Result<()> {
        self.fields().check()?;
        match self.erasure.and_then(|setting| setting.0) {
            Some(scheme) if !self.yes => Box::pin(erasure::confirm_scheme(client, scheme)).await,
            _ => Ok(()),
        }
    }

    /// Names the defaults of a new disk or bucket.
    pub(super) fn for_create(flag: Arg) -> Arg {
        match flag.get_id().as_str() {
            "replication_factor" => append_help(flag, " [default: 3]"),
            "placement" => append_help(flag, " [default: agnostic]"),
            "residence" => append_help(flag, " [default: hdd]"),
            "compression" => {
                flag.help("Compress data inline; `--compression=false` overrides a class")
            }
            _ => flag,
        }
    }

    /// Undoes [`Self::for_create`] for a command that keeps what it is not given.
    pub(crate) fn without_default(flag: Arg) -> Arg {
        let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
        match help.split_once(" [default: ") {
            Some((text, _)) if Self::IDS.contains(&flag.get_id().as_str()) => {
                flag.help(text.to_owned())
            }
            _ => flag,
        }
    }

    /// Says that inherited data keeps its copies.
    pub(super) fn for_clone(flag: Arg) -> Arg {
        match flag.get_id().as_str() {
            "replication_factor" => {
                flag.help("Number of copies of what is written to the clone, 1 to 6")
            }
            _ => flag,
        }
    }

    /// Lets a switch take its value after a space, as in `--compression off`.
    pub(crate) fn for_class(flag: Arg) -> Arg {
        let help = match flag.get_id().as_str() {
            "compression" => "Whether data is compressed inline",
            "client_cache" => "Whether proxies cache blocks on their local flash (`[cache]`)",
            _ => return flag,
        };
        flag.require_equals(false).help(help)
    }

    /// As for a class, and says what a change does to an existing disk.
    pub(super) fn for_set(flag: Arg) -> Arg {
        let flag = Self::for_class(flag);
        match flag.get_id().as_str() {
            "placement" => append_help(
                flag,
                ". Another rule discards the disk's list of data centres",
            ),
            "compression" => {
                flag.help("Whether new writes are compressed. Existing data stays as it is")
            }
            "yes" => flag.help(
                "Confirm `--erasure 2+1` on three nodes, or a description that declares an \
                 unfinished import or restore finished",
            ),
            _ => flag,
        }
    }
}

fn append_help(flag: Arg, suffix: &str) -> Arg {
    let help = format!("{}{suffix}", flag.get_help().unwrap_or_default());
    flag.help(help)
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Placement {
    Agnostic,
    RackAware,
    #[value(alias = "data-center-aware")]
    DataCentreAware,
}

impl From<Placement> for PlacementRule {
    fn from(placement: Placement) -> Self {
        match placement {
            Placement::Agnostic => Self::Agnostic,
            Placement::RackAware => Self::RackAware,
            Placement::DataCentreAware => Self::DataCentreAware,
        }
    }
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum ResidenceName {
    Hdd,
    Flash,
    Auto,
}

impl From<ResidenceName> for Residence {
    fn from(residence: ResidenceName) -> Self {
        match residence {
            ResidenceName::Hdd => Self::Hdd,
            ResidenceName::Flash => Self::Flash,
            ResidenceName::Auto => Self::Auto,
        }
    }
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum CodecName {
    Snappy,
    Zstd,
}

impl From<CodecName> for Codec {
    fn from(codec: CodecName) -> Self {
        match codec {
            CodecName::Snappy => Self::Snappy,
            CodecName::Zstd => Self::Zstd,
        }
    }
}
