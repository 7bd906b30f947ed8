//! `hedgerow disk set`: changes the policy and options of a disk.

use clap::{ArgAction, ArgGroup, Args};
use hedgerow_admin::DiskDetails;
use hedgerow_protocol::{Policy, PolicyChange};

use super::{DATA_CENTRES_ALIASES, Placement, ResidenceName, print_details, show, trimmed};
use crate::client::Session;

/// `hedgerow disk set`
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("setting").required(true).multiple(true)))]
#[command(override_usage = "hedgerow disk set <NAME> <OPTION>...")]
pub(crate) struct SetDisk {
    /// The disk's name
    name: String,
    /// Number of copies of the data, 1 to 6
    #[arg(long, group = "setting")]
    replication_factor: Option<u8>,
    /// Spread the copies over nodes, racks or data centres. Another rule discards the disk's list
    /// of data centres
    #[arg(long, group = "setting", value_enum)]
    placement: Option<Placement>,
    /// Keep the copies within these data centres, separated by commas. A rack-aware disk takes one
    #[arg(long, group = "setting", value_name = "NAMES", value_delimiter = ',')]
    #[arg(aliases = DATA_CENTRES_ALIASES)]
    data_centres: Option<Vec<String>>,
    /// Allow copies in every data centre
    #[arg(long, group = "setting", alias = "any-data-center")]
    #[arg(conflicts_with = "data_centres")]
    any_data_centre: bool,
    /// The kind of device that stores the data
    #[arg(long, group = "setting", value_enum)]
    residence: Option<ResidenceName>,
    /// Whether new writes are compressed (Snappy). Existing data stays as it is
    #[arg(long, group = "setting", value_name = "BOOL")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    compression: Option<bool>,
    /// Free text that `disk show` prints
    #[arg(long, group = "setting")]
    description: Option<String>,
    /// Whether the disk refuses to be deleted or shrunk
    #[arg(long, group = "setting", action = ArgAction::Set, value_name = "BOOL")]
    protect: Option<bool>,
    /// Accepted only to explain that it cannot change.
    #[arg(long, hide = true, value_parser = refuse_block_size)]
    block_size: Option<String>,
}

fn refuse_block_size(_: &str) -> Result<String, &'static str> {
    Err("the block size of a disk cannot change: create a new disk and copy the data")
}

impl SetDisk {
    fn into_change(self) -> PolicyChange {
        let named = self.data_centres.as_deref().map(trimmed);
        PolicyChange {
            replication_factor: self.replication_factor,
            placement: self.placement.map(Into::into),
            residence: self.residence.map(Into::into),
            compression: self.compression,
            description: self.description,
            data_centres: named.or(self.any_data_centre.then(Vec::new)),
            protected: self.protect,
            ..PolicyChange::default()
        }
    }
}

pub(super) async fn run(session: &Session, options: SetDisk) -> anyhow::Result<()> {
    const ACTIVITY: &str = "changing the disk";
    let name = options.name.clone();
    let change = options.into_change();
    let before = show(session, &name).await?;
    let client = &session.client;
    let after = match only_protection(&change) {
        Some(protected) => {
            let setting = client.protect_disk(&before, protected);
            session.wait(ACTIVITY, setting).await?
        }
        None => {
            let setting = client.set_policy(&before, change);
            session.wait(ACTIVITY, setting).await?
        }
    };
    print_details(session, &after);
    if !session.options.json && moves_data(&before, &after) {
        let status = session.options.command_line("status");
        eprintln!("The data moves in the background; `{status}` shows the progress.");
    }
    Ok(())
}

/// The protection, if nothing else changes: feature level 2 is enough for that.
fn only_protection(change: &PolicyChange) -> Option<bool> {
    let rest = PolicyChange {
        protected: None,
        ..change.clone()
    };
    change.protected.filter(|_| rest == PolicyChange::default())
}

fn moves_data(before: &DiskDetails, after: &DiskDetails) -> bool {
    let placed = |policy: &Policy| {
        (
            policy.replication_factor,
            policy.placement,
            policy.residence,
        )
    };
    let differs = placed(&before.disk.policy) != placed(&after.disk.policy)
        || before.data_centres != after.data_centres;
    differs && after.used_bytes != Some(0)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        set: SetDisk,
    }

    fn parse(flags: &[&str]) -> Result<SetDisk, ErrorKind> {
        let parsed = Command::try_parse_from([&["set", "db"], flags].concat());
        parsed.map(|all| all.set).map_err(|error| error.kind())
    }

    fn change(flags: &[&str]) -> PolicyChange {
        parse(flags).unwrap().into_change()
    }

    #[test]
    fn flags_are_spelled_as_for_create() {
        assert_eq!(change(&["--compression"]).compression, Some(true));
        assert_eq!(change(&["--compression", "off"]).compression, Some(false));
        let named = change(&["--data-centres", "a, b", "--data-centers", "c"]);
        assert_eq!(named.data_centres.unwrap(), ["a", "b", "c"]);
        let any = change(&["--any-data-centre"]);
        assert_eq!(any.data_centres, Some(Vec::new()));
        let cleared = change(&["--description", ""]);
        assert_eq!(cleared.description.as_deref(), Some(""));
    }

    #[test]
    fn protection_alone_uses_the_request_of_level_2() {
        let alone = change(&["--protect", "false"]);
        assert_eq!(only_protection(&alone), Some(false));
        let both = change(&["--protect", "true", "--residence", "flash"]);
        assert_eq!(only_protection(&both), None);
    }

    #[test]
    fn no_setting_and_the_block_size_are_refused() {
        assert_eq!(parse(&[]).err(), Some(ErrorKind::MissingRequiredArgument));
        let error = Command::try_parse_from(["set", "db", "--block-size", "4096"]).err();
        assert!(error.unwrap().to_string().contains("create a new disk"));
    }
}
