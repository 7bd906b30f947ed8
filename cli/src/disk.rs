//! The commands `hedgerow disk ...`.
//!
//! Invariant: a disk is looked up by name once, and the change names that disk by its id. What a
//! person confirms is therefore the disk that is changed.

mod access;
mod clone;
mod damage;
pub(crate) mod erasure;
mod export;
pub(crate) mod handover;
mod image_decoder;
mod image_encoder;
mod image_format;
mod image_length;
mod image_limits;
mod image_source;
pub(crate) mod image_target;
mod import;
mod list;
pub(crate) mod nvme;
mod paths;
mod policy;
mod schedule;
pub(crate) mod services;
mod set;
mod text;
mod tree;

use std::time::Duration;

use clap::{Arg, Args, Subcommand, ValueEnum};
use futures_util::future::LocalBoxFuture;
use futures_util::future::join3;
use hedgerow_admin::{
    AdminClient, AdminError, Disk, DiskDetails, DiskSpace, DiskSpec, DiskType, ErrorCode,
    HasPolicy as _, Savings,
};
use hedgerow_env::parse_disk_size;
use hedgerow_protocol::{BUCKET_ADDRESS_BYTES, Policy, RootRefusal};
use serde_json::json;

pub(crate) use self::clone::{ExportFlags, export_snapshot};
pub(crate) use self::damage::accept_loss;
pub(crate) use self::list::all_pages;
pub(crate) use self::policy::PolicyFlags;
pub(crate) use self::text::{health, warn_of_unhealthy};
use crate::client::{ClientOptions, Session};
use crate::limit::QosFlags;
use crate::out::say;
use crate::trash::{self, DeleteFlags, PurgeFlag};
use crate::{confirm, render};

/// Other spellings of `--data-centres`.
const DATA_CENTRES_ALIASES: [&str; 3] = ["data-centers", "data-centre", "data-center"];
/// A fractional size of a new share is rounded up to this, which every block size divides.
const SHARE_UNIT_BYTES: u32 = 65_536;
/// `disk show` waits this long for the space of a disk that has no snapshots and no parent.
const PLAIN_SPACE_WAIT: Duration = Duration::from_secs(1);
/// As long as a node waits for the usage in the same report.
const SAVINGS_WAIT: Duration = Duration::from_secs(4);

/// `hedgerow disk ...`
#[derive(Subcommand, Debug)]
pub(crate) enum DiskCommand {
    /// Create a thin virtual disk or an NFS share, and wait until clients can use it
    Create(CreateDisk),
    /// Create a disk from a snapshot or a live disk, without copying. It takes its parent's policy,
    /// owner, access rules and limits, unless flags say otherwise
    Clone(clone::CloneDisk),
    /// Copy what a clone inherits into the clone, in the background, so that its own policy protects
    /// all of its data
    Flatten {
        /// The clone's name
        name: String,
        /// Show the progress until it is done. Interrupting this does not stop the work
        #[arg(long)]
        wait: bool,
    },
    /// Show the disks that share data with a disk, each clone below its parent
    Tree {
        /// The name of any of them
        name: String,
    },
    /// Create a disk from an image. Holes and blocks of zeros take no space
    Import(import::ImportDisk),
    /// Write a disk or a snapshot to a raw, qcow2, VMDK or VHDX image. The disk may be in use
    Export(export::ExportDisk),
    /// List the virtual disks
    List(list::ListDisks),
    /// Show a disk's policy, usage, snapshots and parent, who is attached and where its copies are
    Show {
        /// The disk's name
        name: String,
    },
    /// List the ranges, files and objects that have no copy, and give them up
    Damage(damage::DamageOptions),
    /// Show the iSCSI portals that export a disk, and the ALUA state of each
    Paths {
        /// The disk's name
        name: String,
    },
    /// Show or clear a disk's SCSI persistent reservations
    Reservations {
        /// The disk's name
        name: String,
        /// Remove all registrations and the reservation. Fenced hosts can then write again
        #[arg(long)]
        clear: bool,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short, requires = "clear")]
        yes: bool,
    },
    /// Grow or shrink a disk. Shrinking discards the data beyond the new size; a share shrinks only
    /// as far as its files allow
    Resize {
        /// The disk's name
        name: String,
        /// The new size, such as 20GiB
        size: String,
        #[command(flatten)]
        purge: PurgeFlag,
        /// Confirm a shrink. A terminal is asked otherwise, and a script is refused
        #[arg(long, short)]
        yes: bool,
    },
    /// Rename a disk or a share that no host uses. It keeps its data, snapshots, clones, schedules
    /// and access rules
    #[command(visible_alias = "mv")]
    Rename {
        /// The disk's name
        name: String,
        /// Its new name, under which hosts must connect from now on
        new_name: String,
    },
    /// Move a disk and its snapshots to the trash, which keeps them for a day by default. Its clones
    /// keep their data
    Delete {
        /// The disk's name
        name: String,
        #[command(flatten)]
        flags: DeleteFlags,
    },
    /// Bring a deleted disk back from the trash, with its snapshots
    Undelete(trash::Undelete),
    /// Change a disk's policy, owner, access rules, limits or schedule, also while it is in use. Data
    /// moves in the background
    Set(set::SetDisk),
    /// Let clients use a disk that were connected at its revert, or to a deleted disk of its name
    Admit {
        /// The disk's name
        name: String,
        /// The clients to admit, as `disk show` lists them
        #[arg(value_name = "CLIENT", required_unless_present = "all")]
        clients: Vec<String>,
        /// Admit every client that the disk refuses
        #[arg(long, conflicts_with = "clients")]
        all: bool,
    },
}

/// `hedgerow disk create`
#[derive(Args, Debug)]
pub(crate) struct CreateDisk {
    /// The disk's name: 1 to 128 lower-case letters, digits, hyphens and dots
    name: String,
    /// Its size, such as 10GiB, 10Gi or 10G (all units are binary). A fraction such as 1.1G is
    /// rounded up to a whole block
    size: String,
    /// A block device for iSCSI, NVMe/TCP and NBD, or a file share
    #[arg(
        long = "type",
        value_name = "TYPE",
        value_enum,
        default_value = "block"
    )]
    disk_type: TypeName,
    #[command(flatten)]
    flags: DiskFlags,
    #[command(flatten)]
    schedule: schedule::ScheduleFlags,
}

/// `hedgerow share create`
#[derive(Args, Debug)]
#[command(mut_args(hide_if_for_block_disks))]
pub(crate) struct CreateShare {
    /// The share's name: 1 to 128 lower-case letters, digits, hyphens and dots
    name: String,
    /// Its size, such as 100GiB, 100Gi or 100G (all units are binary)
    size: String,
    #[command(flatten)]
    flags: DiskFlags,
    #[command(flatten)]
    schedule: schedule::ScheduleFlags,
}

impl From<CreateShare> for CreateDisk {
    fn from(share: CreateShare) -> Self {
        Self {
            name: share.name,
            size: share.size,
            disk_type: TypeName::Nfs,
            flags: share.flags,
            schedule: share.schedule,
        }
    }
}

/// Such a flag still parses, so that the cluster can say why a share cannot have it.
fn hide_if_for_block_disks(flag: Arg) -> Arg {
    let id = flag.get_id().as_str();
    let scsi = ["clustered", "csv", "rdm", "space_threshold"];
    let hosts = ["allow_initiator", "allow_host", "require_tls"];
    match scsi.contains(&id) || hosts.contains(&id) || id.contains("chap_") || id.contains("nvme_")
    {
        true => flag.hide(true),
        false => flag,
    }
}

/// The kinds of disk that a command acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    Any,
    Share,
}

impl Accepted {
    /// Refuses a `disk` of another kind, and names the commands for that kind.
    async fn check(self, client: &AdminClient, disk: &Disk) -> Result<(), AdminError> {
        if self == Self::Any || client.is_share(disk).await? {
            return Ok(());
        }
        let (kind, commands) = match client.is_bucket(disk).await? {
            true => ("bucket", "bucket"),
            false => ("block disk", "disk"),
        };
        let name = &disk.name;
        let text = format!("{name} is a {kind}, not a share: see `hedgerow {commands} --help`");
        Err(AdminError::new(ErrorCode::Invalid, text))
    }
}

/// The owner and the policy of a disk or a bucket.
#[derive(Args, Debug)]
#[command(mut_args(PolicyFlags::for_create))]
pub(crate) struct CommonFlags {
    /// Take the policy and the limits from this class of service, such as gold, silver or bronze.
    /// Other flags override it
    #[arg(long)]
    pub(crate) class: Option<String>,
    /// The tenant that owns it
    #[arg(long)]
    pub(crate) tenant: Option<String>,
    #[command(flatten)]
    pub(crate) policy: PolicyFlags,
    /// Keep the copies within these data centres, separated by commas. A rack-aware disk takes
    /// one, and by default the cluster chooses it
    #[arg(long, value_name = "NAMES", value_delimiter = ',', aliases = DATA_CENTRES_ALIASES)]
    pub(crate) data_centres: Vec<String>,
    #[command(flatten)]
    pub(crate) purge: PurgeFlag,
}

impl CommonFlags {
    /// The ids of its own flags, for a group of a command.
    pub(crate) const IDS: [&str; 3] = ["class", "tenant", "data_centres"];
}

/// The settings of a new disk.
#[derive(Args, Debug)]
pub(crate) struct DiskFlags {
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    fixed: services::FixedFlags,
    /// Block size in bytes: 512, 4096 or 65536. Every initiator supports 512; with larger blocks,
    /// qemu 10 aborts on reads of 64 KiB or more [default: 512; 4096 for a share]
    #[arg(long)]
    block_size: Option<u32>,
    /// Free text that `disk show` prints
    #[arg(long, default_value = "")]
    description: String,
    /// Refuse to delete or shrink the disk until `disk set NAME --protect false`
    #[arg(long)]
    protect: bool,
    #[command(flatten)]
    sharing: paths::SharingFlags,
    #[command(flatten)]
    access: access::AccessFlags,
    #[command(flatten)]
    qos: QosFlags,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum TypeName {
    Block,
    Nfs,
}

/// People put a space after a comma.
pub(crate) fn trimmed(names: &[String]) -> Vec<String> {
    names.iter().map(|name| name.trim().to_owned()).collect()
}

impl DiskFlags {
    /// See [`PolicyFlags::confirm`].
    pub(crate) async fn confirm(&self, client: &AdminClient) -> anyhow::Result<()> {
        self.common.policy.confirm(client).await
    }

    /// The value of `--tenant`, which may be `none`.
    pub(crate) fn tenant(&self) -> Option<String> {
        self.common.tenant.clone()
    }

    pub(crate) fn purge(&self) -> PurgeFlag {
        self.common.purge
    }

    /// The block size that the disk will have.
    pub(crate) async fn block_size(&self, session: &Session) -> anyhow::Result<u32> {
        Ok(match (self.block_size, self.common.class.as_deref()) {
            (Some(given), _) => given,
            (None, None | Some("none")) => Policy::of_new_disk().block_size,
            (None, Some(class)) => crate::class::show(session, class).await?.policy.block_size,
        })
    }

    /// Reads the CHAP secrets.
    pub(crate) fn into_spec(self, name: String, size_bytes: u64) -> anyhow::Result<DiskSpec> {
        let policy = self
            .common
            .policy
            .fields_with(&self.fixed, self.block_size)?;
        Ok(DiskSpec {
            name,
            disk_type: DiskType::Block,
            size_bytes,
            description: self.description,
            tenant: self.common.tenant.and_then(unless_none),
            class: self.common.class.and_then(unless_none),
            data_centres: trimmed(&self.common.data_centres),
            protected: self.protect,
            clustered: self.sharing.clustered,
            csv: self.sharing.csv,
            rdm: self.sharing.rdm,
            space_threshold_percent: self.sharing.space_threshold.and_then(|given| given.0),
            access: self.access.into_change()?,
            qos: self.qos.change(),
            ..DiskSpec::from_policy(policy)
        })
    }
}

/// No tenant and no class can be called `none`.
pub(crate) fn unless_none(name: String) -> Option<String> {
    Some(name).filter(|name| name != "none")
}

fn size_bytes(text: &str, block_size: u32) -> Result<u64, AdminError> {
    let size = parse_disk_size(text, block_size);
    Ok(size
        .map_err(|why| AdminError::new(ErrorCode::Invalid, why))?
        .0)
}

/// Runs a disk command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: DiskCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            DiskCommand::Create(options) => create(session, options).await?,
            DiskCommand::Clone(options) => clone::run(session, options).await?,
            DiskCommand::Flatten { name, wait } => clone::flatten(session, &name, wait).await?,
            DiskCommand::Tree { name } => tree::run(session, &name).await?,
            DiskCommand::Import(options) => import::run(session, options).await?,
            DiskCommand::Export(options) => export::run(session, options).await?,
            DiskCommand::List(options) => list::run(session, options).await?,
            DiskCommand::Show { name } => show_with_copies(session, &name).await?,
            DiskCommand::Damage(options) => damage::run(session, options).await?,
            DiskCommand::Paths { name } => paths::show_paths(session, &name).await?,
            DiskCommand::Reservations { name, clear, yes } => {
                paths::reservations(session, &name, clear, yes).await?;
            }
            DiskCommand::Resize {
                name,
                size,
                purge,
                yes,
            } => {
                resize(session, &name, Accepted::Any, &size, purge, yes).await?;
            }
            DiskCommand::Rename { name, new_name } => {
                rename(session, &name, Accepted::Any, &new_name).await?;
            }
            DiskCommand::Delete { name, flags } => {
                delete(session, &name, Accepted::Any, flags).await?;
            }
            DiskCommand::Undelete(options) => trash::undelete(session, options, None).await?,
            DiskCommand::Set(options) => set::run(session, options).await?,
            DiskCommand::Admit { name, clients, all } => {
                let disk = find(session, &name).await?;
                let admitting = client.admit_clients(&disk, (!all).then_some(clients));
                print_details(session, &session.wait("admitting", admitting).await?);
            }
        }
        Ok(())
    })
}

pub(crate) async fn create(session: &Session, options: CreateDisk) -> anyhow::Result<()> {
    let (disk_type, unit_bytes) = match options.disk_type {
        TypeName::Block => (DiskType::Block, options.flags.block_size(session).await?),
        TypeName::Nfs => (DiskType::Nfs, SHARE_UNIT_BYTES),
    };
    let size_bytes = size_bytes(&options.size, unit_bytes)?;
    let (client, purge) = (&session.client, options.flags.purge());
    options.flags.confirm(client).await?;
    let spec = DiskSpec {
        disk_type,
        ..options.flags.into_spec(options.name, size_bytes)?
    };
    let schedule = options.schedule.checked(None)?;
    let attempt = || {
        session.wait(
            "creating the disk",
            client.provision_disk(spec.clone(), None),
        )
    };
    let created = purge.provide(client, spec.tenant.clone(), attempt).await?;
    let created = schedule::set(session, created, schedule, Some("created")).await?;
    print_created(session, &created);
    Ok(())
}

fn print_created(session: &Session, created: &DiskDetails) {
    if session.options.json {
        return print_details(session, created);
    }
    say!("{}", text::table_with_buckets([created]));
    print_notices(session, created);
}

/// Says on standard error if a new disk is open to every host or closed to all. JSON has a key.
pub(crate) fn print_access_notice(options: &ClientOptions, created: &DiskDetails) {
    if let Some(notice) = text::access_notice(created, options).filter(|_| !options.json) {
        eprintln!("{notice}");
    }
}

/// On standard error: the clients that a new or reverted disk refuses, and its warnings.
pub(crate) fn print_refusals(options: &ClientOptions, details: &DiskDetails) {
    if let Some(notice) = text::refusal_notice(details, options) {
        eprintln!("{notice}");
    }
    if !details.warnings.is_empty() {
        eprintln!("{}", render::warnings(&details.warnings).trim_start());
    }
}

/// On standard error: scripts take the URL from the last line of standard output.
fn print_notices(session: &Session, created: &DiskDetails) {
    if created.share.is_some() {
        let text = crate::share::mount_text(created);
        eprintln!("To mount it: {}", render::printable(&text));
    }
    print_access_notice(&session.options, created);
    print_refusals(&session.options, created);
}

async fn show_with_copies(session: &Session, name: &str) -> anyhow::Result<()> {
    let (locating, saving) = (session.client.locate_disk(name), savings(session, name));
    let (details, copies, savings) = join3(show(session, name), locating, saving).await;
    // If the copies cannot be located, the rest is still worth showing.
    let (mut details, copies) = (details?, copies.ok());
    let space = space(session, &mut details).await;
    let [backup, second] = crate::backup::schedules::of_disk(session, name).await;
    if session.options.json {
        let document = json!({ "disk": details, "copies": copies, "space": space, "savings": savings, "backup": backup, "second_backup": second });
        say!("{}", render::json(&document));
    } else {
        let backups = backup.iter().chain(&second);
        let backup = String::from_iter(backups.map(crate::backup::schedules::fields));
        let copies = copies.as_ref().map(text::copies).unwrap_or_default();
        say!(
            "{}{backup}{copies}{}",
            text::details(&details, space.as_ref(), savings, &session.options),
            nvme::advice(&details)
        );
    }
    Ok(())
}

/// `None` if some shard does not answer in time.
pub(crate) async fn savings(session: &Session, name: &str) -> Option<Savings> {
    let measuring = session.client.disk_savings(name);
    let measured = session.env.timeout(SAVINGS_WAIT, measuring).await;
    measured.ok()?.ok()
}

/// What the disk shares. If that matters and is unknown, `details` gets a warning.
async fn space(session: &Session, details: &mut DiskDetails) -> Option<DiskSpace> {
    let measuring = session.client.disk_space(&details.disk.name);
    if !tree::has_history(details) {
        // It may still share data with a clone that was made of the live disk.
        return session
            .env
            .timeout(PLAIN_SPACE_WAIT, measuring)
            .await
            .ok()?
            .ok();
    }
    let measured = session.wait("measuring the disk", measuring).await;
    let warn = |error| {
        details
            .warnings
            .push(format!("its shared space is unknown: {error}"))
    };
    measured.map_err(warn).ok()
}

pub(crate) async fn resize(
    session: &Session,
    name: &str,
    accepted: Accepted,
    size: &str,
    purge: PurgeFlag,
    yes: bool,
) -> anyhow::Result<()> {
    // A mistyped size is reported without asking the cluster.
    size_bytes(size, 1)?;
    let disk = find(session, name).await?;
    accepted.check(&session.client, &disk).await?;
    let size = size_bytes(size, disk.block_size)?;
    let is_share = session.client.is_share(&disk).await?;
    // The node refuses any other size, and a bucket, so there is nothing to confirm.
    let is_valid = size > 0 && (is_share || size.is_multiple_of(disk.block_size.into()));
    let shrinks = size < disk.size_bytes && is_valid && !session.client.is_bucket(&disk).await?;
    if shrinks && !yes {
        refuse_if_protected(&show(session, name).await?)?;
        let consequence = text::shrink_consequence(&disk, size, is_share);
        confirm::require(&consequence, &format!("Shrink {name}?"))?;
    }
    let activity = match shrinks && !is_share {
        true => "shrinking the disk and clearing what is cut off",
        false => "resizing the disk",
    };
    let client = &session.client;
    let tenant = purge.owner_of(client, name).await?;
    let attempt = || session.wait(activity, client.resize_disk(&disk, size));
    print_disk(session, &purge.provide(client, tenant, attempt).await?);
    Ok(())
}

pub(crate) async fn delete(
    session: &Session,
    name: &str,
    accepted: Accepted,
    flags: DeleteFlags,
) -> anyhow::Result<()> {
    let details = match flags.asks() {
        true => Some(show(session, name).await?),
        false => None,
    };
    let disk = match &details {
        Some(details) => details.disk.clone(),
        None => find(session, name).await?,
    };
    accepted.check(&session.client, &disk).await?;
    let mut warnings = flags.warnings(session, name).await;
    if let Some(details) = &details {
        refuse_if_protected(details)?;
        let subject = text::delete_subject(details);
        let consequence = flags.consequence(session, &subject).await + &text::use_notice(details);
        confirm::ask_warned(&warnings, &consequence, &format!("Delete {name}?"))?;
    }
    let is_bucket = session.client.is_bucket(&disk).await?;
    let options = flags.options(details.as_ref().map(DiskDetails::revision));
    let deleting = session.client.delete_disk_with(&disk, options);
    let deleted = session.wait("deleting the disk", deleting).await;
    let noun = match accepted {
        Accepted::Any => "disk",
        Accepted::Share => "share",
    };
    let explain = |error| flags.explain(session, &format!("{noun} delete {name}"), error);
    let deleted = deleted.map_err(explain)?;
    warnings.extend_from_slice(&deleted.warnings);
    if session.options.json {
        let mut document = json!(deleted);
        document["warnings"] = json!(warnings);
        say!("{}", render::json(&document));
        return Ok(());
    }
    match &deleted.disk {
        Some(_) if is_bucket => say!("deleted bucket {}", disk.name),
        Some(disk) => print_disk(session, disk),
        None => say!("done"),
    }
    flags.print_notice(session, name, &deleted);
    confirm::warn(&warnings);
    Ok(())
}

pub(crate) async fn rename(
    session: &Session,
    name: &str,
    accepted: Accepted,
    new_name: &str,
) -> anyhow::Result<()> {
    let seen = show(session, name).await?;
    accepted.check(&session.client, &seen.disk).await?;
    let renaming = session.client.rename_disk(&seen, new_name);
    print_details(session, &session.wait("renaming", renaming).await?);
    let warning = session.client.backup_rename_warning(name, new_name);
    confirm::warn(&Vec::from_iter(warning.await));
    Ok(())
}

/// Spares a person a question whose answer cannot matter. The root enforces the protection.
fn refuse_if_protected(details: &DiskDetails) -> Result<(), AdminError> {
    if details.protected {
        let name = details.disk.name.clone();
        let message = RootRefusal::Protected { name }.to_string();
        return Err(AdminError::new(ErrorCode::Protected, message));
    }
    Ok(())
}

/// Whether the disk of this name, of which something has `size_bytes`, is a bucket.
pub(crate) async fn is_bucket(session: &Session, name: &str, size_bytes: u64) -> bool {
    size_bytes == BUCKET_ADDRESS_BYTES && session.client.find_bucket(name).await.is_ok()
}

async fn find(session: &Session, name: &str) -> Result<Disk, AdminError> {
    let finding = session.client.find_disk(name);
    session.wait("looking up the disk", finding).await
}

async fn show(session: &Session, name: &str) -> Result<DiskDetails, AdminError> {
    let showing = session.client.show_disk(name);
    session.wait("looking up the disk", showing).await
}

fn print_disk(session: &Session, disk: &Disk) {
    if session.options.json {
        say!("{}", render::json(&json!({ "disk": disk })));
    } else {
        say!("{}", text::table([disk]));
    }
}

fn print_details(session: &Session, details: &DiskDetails) {
    if session.options.json {
        say!("{}", render::json(&json!({ "disk": details })));
    } else {
        say!("{}", text::details(details, None, None, &session.options));
    }
}
