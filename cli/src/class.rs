//! The commands `hedgerow class ...`.

use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, Class, ClassChange, NewClass};
use serde_json::json;

use crate::client::Session;
use crate::disk::services::{self, FixedFlags};
use crate::disk::{Placement, ResidenceName};
use crate::limit::{QosFlags, qos_text};
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, word};

/// `hedgerow class ...`
#[derive(Subcommand, Debug)]
pub(crate) enum ClassCommand {
    /// Create a class. What is not given is as for a disk without a class
    Create {
        /// The class's name: 1 to 63 lower-case letters, digits, hyphens and dots
        name: String,
        #[command(flatten)]
        flags: ClassFlags,
    },
    /// List the classes: gold, silver and bronze, and your own
    List,
    /// Show a class's settings
    Show {
        /// The class's name
        name: String,
    },
    /// Change a class. Existing disks keep their settings until `disk set NAME --class CLASS`
    #[command(group(
        ArgGroup::new("setting").required(true).multiple(true).args(ClassFlags::IDS).args(QosFlags::IDS)
            .args(FixedFlags::IDS)
    ))]
    Set {
        /// The class's name
        name: String,
        #[command(flatten)]
        flags: ClassFlags,
    },
    /// Delete a class. Its disks keep their settings
    Delete {
        /// The class's name
        name: String,
    },
}

/// The settings of a class.
#[derive(Args, Debug)]
pub(crate) struct ClassFlags {
    /// Number of copies of the data, 1 to 6
    #[arg(long)]
    replication_factor: Option<u8>,
    /// Spread the copies over nodes, racks or data centres
    #[arg(long, value_enum)]
    placement: Option<Placement>,
    /// The kind of device that stores the data; `auto` moves it by use
    #[arg(long, value_enum)]
    residence: Option<ResidenceName>,
    /// Whether data is compressed inline (Snappy)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    compression: Option<bool>,
    #[command(flatten)]
    fixed: FixedFlags,
    /// Whether proxies cache blocks on their local flash (`[cache]`)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    client_cache: Option<bool>,
    /// Block size in bytes: 512, 4096 or 65536
    #[arg(long)]
    block_size: Option<u32>,
    #[command(flatten)]
    qos: QosFlags,
    /// Free text that `class list` prints
    #[arg(long)]
    description: Option<String>,
}

impl ClassFlags {
    const IDS: [&str; 7] = [
        "replication_factor",
        "placement",
        "residence",
        "compression",
        "client_cache",
        "block_size",
        "description",
    ];

    fn into_change(self) -> Result<ClassChange, AdminError> {
        Ok(ClassChange {
            description: self.description,
            replication_factor: self.replication_factor,
            placement: self.placement.map(Into::into),
            residence: self.residence.map(Into::into),
            compression: self.compression,
            deduplication: self.fixed.deduplication,
            encryption: self.fixed.encryption()?,
            client_cache: self.client_cache,
            block_size: self.block_size,
            qos: self.qos.change(),
        })
    }

    fn into_class(self, name: String) -> Result<NewClass, AdminError> {
        let change = self.into_change()?;
        Ok(NewClass {
            name,
            description: change.description.unwrap_or_default(),
            replication_factor: change.replication_factor,
            placement: change.placement,
            residence: change.residence,
            compression: change.compression,
            deduplication: change.deduplication,
            encryption: change.encryption,
            client_cache: change.client_cache,
            block_size: change.block_size,
            qos: change.qos,
        })
    }
}

/// Runs a class command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: ClassCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            ClassCommand::Create { name, flags } => {
                let creating = client.create_class(flags.into_class(name)?, None);
                let created = session.wait("creating the class", creating).await?;
                print(session, &created);
            }
            ClassCommand::List => {
                let classes = (session.wait("listing classes", client.list_classes())).await?;
                match session.options.json {
                    true => say!("{}", render::json(&json!({ "classes": classes }))),
                    false => say!("{}", table(&classes)),
                }
            }
            ClassCommand::Show { name } => print(session, &show(session, &name).await?),
            ClassCommand::Set { name, flags } => {
                let seen = show(session, &name).await?;
                let changing = client.change_class(&seen, flags.into_change()?);
                let changed = session.wait("changing the class", changing).await?;
                print(session, &changed);
                if !session.options.json
                    && (&changed.policy, changed.qos) != (&seen.policy, seen.qos)
                {
                    let apply =
                        (session.options).command_line(&format!("disk set DISK --class {name}"));
                    eprintln!(
                        "Existing disks keep their settings; `{apply}` applies the new ones."
                    );
                }
            }
            ClassCommand::Delete { name } => {
                let seen = show(session, &name).await?;
                (session.wait("deleting the class", client.delete_class(&seen))).await?;
                match session.options.json {
                    true => say!("{}", render::json(&json!({ "class": seen }))),
                    false => say!("deleted class {}", seen.name),
                }
            }
        }
        Ok(())
    })
}

/// The class of this name.
pub(crate) async fn show(session: &Session, name: &str) -> Result<Class, AdminError> {
    let showing = session.client.show_class(name);
    session.wait("looking up the class", showing).await
}

fn print(session: &Session, class: &Class) {
    match session.options.json {
        true => say!("{}", render::json(&json!({ "class": class }))),
        false => say!("{}", table(std::slice::from_ref(class))),
    }
}

fn table(classes: &[Class]) -> String {
    let columns = [
        Left("NAME", 10),
        Right("RF", 2),
        Left("PLACEMENT", 17),
        Left("RESIDENCE", 9),
        Left("COMPRESSION", 11),
        Right("BLOCK", 5),
        Left("LIMITS", 6),
        Left("SERVICES", 8),
        Left("DESCRIPTION", 0),
    ];
    let row = |class: &Class| {
        let policy = &class.policy;
        [
            class.name.clone(),
            policy.replication_factor.to_string(),
            word(policy.placement),
            word(policy.residence),
            if policy.compression { "yes" } else { "no" }.into(),
            policy.block_size.to_string(),
            qos_text(&class.qos),
            services::summary(policy),
            class.description.clone(),
        ]
    };
    render::table(columns, classes.iter().map(row))
}
