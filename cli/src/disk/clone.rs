//! `hedgerow disk clone`, `disk flatten` and `snapshot export`.

use anyhow::bail;
use clap::Args;
use hedgerow_admin::{
    CloneSpec, DiskDetails, ErasureSetting, FlatteningState, HasPolicy as _, TaskKind,
};
use hedgerow_protocol::DISK_NAME_BYTES_MAX;

use super::access::AccessFlags;
use super::handover::HandoverFlags;
use super::schedule::{self, ScheduleFlags};
use super::{
    DATA_CENTRES_ALIASES, PolicyFlags, find, print_created, print_details, print_notices,
    size_bytes, trimmed, unless_none,
};
use crate::client::Session;
use crate::limit::QosFlags;
use crate::out::say;
use crate::render::printable;
use crate::snapshot::Source;
use crate::task;

/// `hedgerow disk clone`
#[derive(Args, Debug)]
#[command(mut_args(PolicyFlags::for_clone))]
pub(crate) struct CloneDisk {
    /// The disk as it is now, or one of its snapshots
    #[arg(value_name = "DISK[@SNAPSHOT]")]
    source: Source,
    /// The clone's name: 1 to 128 lower-case letters, digits, hyphens and dots
    #[arg(value_name = "NEW")]
    name: String,
    /// Make the clone larger than its parent, such as 20GiB
    #[arg(long)]
    size: Option<String>,
    /// Refuse writes. This cannot be changed later
    #[arg(long)]
    read_only: bool,
    /// Take the policy and the limits from this class of service, or `none`. Other flags override it
    #[arg(long)]
    class: Option<String>,
    /// The tenant that owns the clone, or `none`
    #[arg(long)]
    tenant: Option<String>,
    #[command(flatten)]
    handover: HandoverFlags,
    #[command(flatten)]
    policy: PolicyFlags,
    /// Keep the copies within these data centres, separated by commas. A rack-aware disk takes one
    #[arg(long, value_name = "NAMES", value_delimiter = ',', aliases = DATA_CENTRES_ALIASES)]
    data_centres: Option<Vec<String>>,
    #[command(flatten)]
    _fixed: super::services::RefusedFlags,
    /// Free text that `disk show` prints
    #[arg(long)]
    description: Option<String>,
    /// Refuse to delete or shrink the clone until `disk set NEW --protect false`
    #[arg(long)]
    protect: bool,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    qos: QosFlags,
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    purge: crate::trash::PurgeFlag,
}

impl CloneDisk {
    /// Reads the CHAP secrets.
    pub(super) fn into_spec(self, size_bytes: Option<u64>) -> anyhow::Result<CloneSpec> {
        Ok(CloneSpec {
            name: self.name,
            snapshot: self.source.snapshot,
            size_bytes,
            read_only: self.read_only,
            description: self.description,
            tenant: self.tenant.map(unless_none),
            keep_access: self.handover.keep_access,
            drop_access: self.handover.drop_access,
            class: self.class.map(unless_none),
            data_centres: self.data_centres.as_deref().map(trimmed),
            protected: self.protect,
            access: self.access.into_change()?,
            qos: self.qos.change(),
            ..CloneSpec::from_policy(self.policy.fields())
        })
    }
}

pub(super) async fn run(session: &Session, options: CloneDisk) -> anyhow::Result<()> {
    let (disk, schedule) = (options.source.disk.clone(), options.schedule);
    let size_bytes = match &options.size {
        Some(size) => Some(size_bytes(size, find(session, &disk).await?.block_size)?),
        None => None,
    };
    let (client, purge) = (&session.client, options.purge);
    options.policy.confirm(client).await?;
    let spec = options.into_spec(size_bytes)?;
    let schedule = schedule.checked(None)?;
    let tenant = match spec.tenant.clone() {
        Some(chosen) => chosen,
        None => purge.owner_of(client, &disk).await?,
    };
    let attempt = || {
        session.wait(
            "cloning the disk",
            client.clone_disk(&disk, spec.clone(), None),
        )
    };
    let clone = purge.provide(client, tenant, attempt).await?;
    let clone = schedule::set(session, clone, schedule, Some("created")).await?;
    print_created(session, &clone);
    Ok(())
}

/// The flags of `hedgerow snapshot export`.
#[derive(Args, Debug)]
pub(crate) struct ExportFlags {
    /// The name of the read-only disk [default: DISK-NAME]
    #[arg(long = "as", value_name = "NEW")]
    new_name: Option<String>,
    /// Its number of copies, if the disk's data centres have too few nodes left [default: the disk's]
    #[arg(long)]
    replication_factor: Option<u8>,
    /// Its erasure coding, such as `off`, if the disk's scheme needs more copies [default: the disk's]
    #[arg(long, value_name = "SCHEME")]
    erasure: Option<ErasureSetting>,
    #[command(flatten)]
    access: AccessFlags,
}

/// `DISK-SNAPSHOT` in the characters that a disk's name may have.
fn export_name(disk: &str, snapshot: &str) -> String {
    let name = format!("{disk}-{snapshot}").to_ascii_lowercase();
    let name = name.replace(['_', ':'], "-");
    name.chars().take(DISK_NAME_BYTES_MAX).collect()
}

/// Makes a read-only clone, and prints its URLs.
pub(crate) async fn export_snapshot(
    session: &Session,
    disk: &str,
    snapshot: &str,
    flags: ExportFlags,
) -> anyhow::Result<()> {
    let spec = CloneSpec {
        name: flags
            .new_name
            .unwrap_or_else(|| export_name(disk, snapshot)),
        snapshot: Some(snapshot.to_owned()),
        read_only: true,
        description: Some(format!("read-only export of {disk}@{snapshot}")),
        access: flags.access.into_change()?,
        replication_factor: flags.replication_factor,
        erasure: flags.erasure,
        ..CloneSpec::default()
    };
    let cloning = session.client.clone_disk(disk, spec, None);
    let export = session.wait("exporting the snapshot", cloning).await?;
    if session.options.json {
        print_details(session, &export);
        return Ok(());
    }
    export
        .disk
        .urls
        .iter()
        .for_each(|url| say!("{}", printable(url)));
    let name = &export.disk.name;
    let end = session.options.command_line(&format!("disk delete {name}"));
    let note = format!("{disk}@{snapshot} is the read-only disk {name} until `{end}`.");
    eprintln!("{}", printable(&note));
    print_notices(session, &export);
    Ok(())
}

/// `hedgerow disk flatten`
pub(super) async fn flatten(session: &Session, name: &str, wait: bool) -> anyhow::Result<()> {
    let is_running = |details: &DiskDetails| details.flattening == FlatteningState::Running;
    let (client, disk) = (&session.client, find(session, name).await?);
    let mut details = session
        .wait("flattening", client.flatten_disk(&disk))
        .await?;
    if wait && is_running(&details) {
        task::follow_newest(session, TaskKind::Flatten, name).await?;
        let waiting = client.wait_for_disk(details, |now| !is_running(now));
        details = session.wait("flattening", waiting).await?;
        if details.flattening == FlatteningState::None && details.parent.is_some() {
            bail!("{name} was reverted meanwhile, and still needs its parent");
        }
    }
    if session.options.json {
        print_details(session, &details);
    } else if is_running(&details) {
        let follow = session
            .options
            .command_line(&format!("disk flatten {name} --wait"));
        say!("{name} is being flattened in the background; `{follow}` shows the progress.");
    } else if details.parent.is_some() && details.snapshots > 0 {
        say!("{name} holds all of its data. Its earlier snapshots still need its parent.");
    } else {
        say!("{name} holds all of its data.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::check_disk_name;

    use super::*;

    #[test]
    fn any_snapshot_gives_a_valid_name_for_its_export() {
        assert_eq!(export_name("db", "Auto_12:30"), "db-auto-12-30");
        assert_eq!(
            check_disk_name(&export_name("db", &"X".repeat(128))),
            Ok(())
        );
    }
}
