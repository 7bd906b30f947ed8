//! `hedgerow disk set`: changes the policy, options, owner and rules of a disk.

use clap::{ArgAction, ArgGroup, Args};
use hedgerow_admin::{DiskChange, DiskDetails, HasPolicy as _};
use hedgerow_protocol::{Policy, is_unfinished, takes_fills};

use super::access::AccessFlags;
use super::handover::HandoverFlags;
use super::schedule::{self, ScheduleFlags};
use super::{DATA_CENTRES_ALIASES, PolicyFlags, print_details, show, trimmed, unless_none};
use crate::client::Session;
use crate::limit::QosFlags;
use crate::trash::{self, PurgeFlag};

/// `hedgerow disk set`
#[derive(Args, Debug)]
#[command(group(
    ArgGroup::new("setting").required(true).multiple(true).args(AccessFlags::IDS).args(QosFlags::IDS)
        .args(ScheduleFlags::ids()).args(PolicyFlags::IDS).arg("drop_access")
))]
#[command(override_usage = "hedgerow disk set <NAME> <OPTION>...")]
#[command(mut_args(PolicyFlags::for_set))]
pub(crate) struct SetDisk {
    /// The disk's name
    name: String,
    /// Take the policy and the limits from this class of service; other flags override it. `none`
    /// removes only the class's name
    #[arg(long, group = "setting")]
    class: Option<String>,
    /// The tenant that owns the disk, or `none`
    #[arg(long, group = "setting")]
    tenant: Option<String>,
    #[command(flatten)]
    handover: HandoverFlags,
    #[command(flatten)]
    policy: PolicyFlags,
    /// Keep the copies within these data centres, separated by commas. A rack-aware disk takes one
    #[arg(long, group = "setting", value_name = "NAMES", value_delimiter = ',')]
    #[arg(aliases = DATA_CENTRES_ALIASES)]
    data_centres: Option<Vec<String>>,
    /// Allow copies in every data centre
    #[arg(long, group = "setting", alias = "any-data-center")]
    #[arg(conflicts_with = "data_centres")]
    any_data_centre: bool,
    #[command(flatten)]
    _fixed: super::services::RefusedFlags,
    /// Free text that `disk show` prints
    #[arg(long, group = "setting")]
    description: Option<String>,
    /// Whether the disk refuses to be deleted or shrunk
    #[arg(long, group = "setting", action = ArgAction::Set, value_name = "BOOL")]
    protect: Option<bool>,
    /// Let several proxies read and write the disk at once. This cannot be turned off again
    #[arg(long, group = "setting", value_name = "BOOL")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    clustered: Option<bool>,
    /// Whether the disk is for raw device mapping: masked to named initiators, and never shrunk
    #[arg(long, group = "setting", value_name = "BOOL")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    rdm: Option<bool>,
    /// Warn iSCSI hosts when this share of the disk's size is mapped, 1 to 100, or `none`
    #[arg(long, group = "setting", value_name = "PERCENT", value_parser = super::paths::threshold)]
    space_threshold: Option<super::paths::Threshold>,
    #[command(flatten)]
    access: AccessFlags,
    /// Turn the disk's CHAP and mutual CHAP off
    #[arg(long, group = "setting", conflicts_with_all = ["chap_user", "mutual_chap_user"])]
    no_chap: bool,
    /// Turn the disk's mutual CHAP off
    #[arg(long, group = "setting", conflicts_with = "mutual_chap_user")]
    no_mutual_chap: bool,
    /// Remove both of the disk's NVMe secrets
    #[arg(long, group = "setting")]
    #[arg(conflicts_with_all = ["nvme_secret_file", "nvme_controller_secret_file"])]
    no_nvme_secret: bool,
    /// Remove the disk's NVMe controller secret
    #[arg(
        long,
        group = "setting",
        conflicts_with = "nvme_controller_secret_file"
    )]
    no_nvme_controller_secret: bool,
    #[command(flatten)]
    qos: QosFlags,
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    purge: PurgeFlag,
    /// Accepted only to explain that it cannot change.
    #[arg(long, hide = true, value_parser = refuse_block_size)]
    block_size: Option<String>,
}

fn refuse_block_size(_: &str) -> Result<String, &'static str> {
    Err("the block size of a disk cannot change: create a new disk and copy the data")
}

impl SetDisk {
    pub(super) fn into_change(self) -> anyhow::Result<DiskChange> {
        let named = self.data_centres.as_deref().map(trimmed);
        let mut access = self.access.into_change()?;
        access.chap = access.chap.or(self.no_chap.then_some(None));
        access.mutual_chap = access.mutual_chap.or(self.no_mutual_chap.then_some(None));
        access.nvme_secret = access.nvme_secret.or(self.no_nvme_secret.then_some(None));
        let without = self.no_nvme_controller_secret.then_some(None);
        access.nvme_controller_secret = access.nvme_controller_secret.or(without);
        Ok(DiskChange {
            tenant: self.tenant.map(unless_none),
            keep_access: self.handover.keep_access,
            drop_access: self.handover.drop_access,
            class: self.class.map(unless_none),
            description: self.description,
            data_centres: named.or(self.any_data_centre.then(Vec::new)),
            protected: self.protect,
            rdm: self.rdm,
            space_threshold_percent: self.space_threshold.map(|given| given.0),
            access,
            qos: self.qos.change(),
            ..DiskChange::from_policy(self.policy.fields())
        })
    }
}

pub(super) async fn run(session: &Session, options: SetDisk) -> anyhow::Result<()> {
    let (name, flags, clustered) = (options.name.clone(), options.schedule, options.clustered);
    let (client, purge) = (&session.client, options.purge);
    options.policy.confirm(client).await?;
    let is_confirmed = options.policy.yes;
    let change = options.into_change()?;
    let before = show(session, &name).await?;
    if ends_filling(&before.disk.description, &change) && !is_confirmed {
        let consequence = format!(
            "The import or restore of {name} has not finished. With another description, the data \
             that it lacks reads as zeros."
        );
        crate::confirm::require(&consequence, &format!("Use {name} as it is?"))?;
    }
    let schedule = flags.checked(before.schedule)?;
    schedule::confirm_lower_tiers(session, &before, schedule, is_confirmed).await?;
    let after = if flags.is_given() && change == DiskChange::default() && clustered.is_none() {
        schedule::set(session, before.clone(), schedule, None).await?
    } else {
        let request = || client.change_disk_and_clustering(&before, change.clone(), clustered);
        let attempt = || session.wait("changing the disk", request());
        let blocked = trash::blocked_change(&name, &change);
        let changed = purge.run(client, blocked, attempt).await?;
        match flags.is_given() {
            true => schedule::set(session, changed, schedule, Some("changed")).await?,
            false => changed,
        }
    };
    print_details(session, &after);
    if !session.options.json && moves_data(&before, &after) {
        let status = session.options.command_line("status");
        eprintln!("The data moves in the background; `{status}` shows the progress.");
    }
    if !session.options.json && before.erasure != after.erasure && after.used_bytes != Some(0) {
        let show = session.options.command_line(&format!("disk show {name}"));
        eprintln!("The data is converted in the background; `{show}` shows how much is waiting.");
    }
    Ok(())
}

/// Whether `change` declares a disk with this `description` finished before its import has.
fn ends_filling(description: &str, change: &DiskChange) -> bool {
    takes_fills(description) && (change.description.as_deref()).is_some_and(|it| !is_unfinished(it))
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

    fn change(flags: &[&str]) -> DiskChange {
        parse(flags).unwrap().into_change().unwrap()
    }

    #[test]
    fn only_a_description_that_ends_an_import_early_needs_confirmation() {
        let (described, mark) = (
            change(&["--description", "Orders"]),
            "INCOMPLETE: its import",
        );
        assert!(ends_filling(mark, &described));
        assert!(!ends_filling(mark, &change(&["--compression"])));
        assert!(!ends_filling("Stock", &described));
        assert!(!ends_filling(hedgerow_protocol::FILLS_ENDED, &described));
    }

    #[test]
    fn flags_are_spelled_as_for_create() {
        assert_eq!(change(&["--compression"]).compression, Some(true));
        assert_eq!(change(&["--compression", "off"]).compression, Some(false));
        let named = change(&["--data-centres", "a, b", "--data-centers", "c"]);
        assert_eq!(named.data_centres.unwrap(), ["a", "b", "c"]);
        let any = change(&["--any-data-centre"]);
        assert_eq!(any.data_centres, Some(Vec::new()));
        assert_eq!(parse(&["--clustered"]).unwrap().clustered, Some(true));
        let cleared = change(&["--description", ""]);
        assert_eq!(cleared.description.as_deref(), Some(""));
    }

    #[test]
    fn none_and_any_unset_a_setting() {
        assert_eq!(change(&["--tenant", "none"]).tenant, Some(None));
        assert_eq!(change(&["--max-iops", "none"]).qos.max_iops, Some(None));
        assert_eq!(change(&["--no-chap"]).access.chap, Some(None));
        let open = change(&["--allow-ip", "any"]).access;
        let any = Some(vec!["any".to_owned()]);
        assert_eq!((open.ip_ranges, open.initiators), (any, None));
        let without_secret = parse(&["--chap-user", "host"]).err();
        assert_eq!(without_secret, Some(ErrorKind::MissingRequiredArgument));
    }

    #[test]
    fn no_setting_and_the_block_size_are_refused() {
        assert_eq!(parse(&[]).err(), Some(ErrorKind::MissingRequiredArgument));
        let error = Command::try_parse_from(["set", "db", "--block-size", "4096"]).err();
        assert!(error.unwrap().to_string().contains("create a new disk"));
        for fixed in ["--deduplication", "--encryption", "--cipher=aes-256-gcm"] {
            let error = Command::try_parse_from(["set", "db", fixed]).err();
            assert!(error.unwrap().to_string().contains("are fixed"), "{fixed}");
        }
        assert_eq!(change(&["--client-cache", "off"]).client_cache, Some(false));
    }
}
