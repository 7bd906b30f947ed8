//! `hedgerow`: the one binary. Configuration, wiring and every subcommand.

#![expect(
    clippy::disallowed_macros,
    reason = "this crate is not simulated, and every `select` of it is `biased`"
)]

/// Replaces the standard macro, which panics if standard error is full or closed. A note that
/// cannot be written must not end a command that has already changed something.
macro_rules! eprintln {
    ($($text:tt)*) => {{
        let line = format!($($text)*) + "\n";
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).ok();
    }};
}

mod access_log;
mod alert;
mod api;
mod audit;
mod backup;
mod bench_proxy;
mod bucket;
mod cache_device;
mod class;
mod client;
mod cluster;
mod command_tree;
mod completions;
mod config_file;
mod confirm;
mod destination;
mod dev;
mod disk;
mod doctor;
mod exit;
mod failure;
mod gateway;
mod jepsen;
mod keep_flags;
mod key;
mod kms;
mod lifecycle;
mod limit;
mod local_nbd;
mod local_node;
mod log;
mod mirror;
mod node_command;
mod nodes;
mod out;
mod peer;
mod pki;
mod pool;
mod process;
mod process_metrics;
mod production;
mod progress;
mod proxy;
mod recover;
#[cfg(test)]
mod reference;
mod refused_hosts;
mod render;
mod roll;
mod route_command;
mod scrub;
mod secret_file;
mod settings;
mod shard;
mod share;
mod snapshot;
mod snitch;
mod status;
mod store_load;
mod suspended;
mod task;
mod tenant;
#[cfg(feature = "testing")]
mod testing;
mod text_file;
mod tls;
mod token;
mod top;
mod trash;
mod why;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use hedgerow_env::{Level, duration};
use hedgerow_runtime::allocator;

use crate::client::{ClientOptions, Session};
use crate::production::{Logging, abort_on_panic, client_env};

/// A storage cluster that lives in its own simulator.
#[derive(Parser, Debug)]
#[command(name = "hedgerow", version, propagate_version = true)]
struct CommandLine {
    /// The lowest level that is logged to standard error
    #[arg(
        long,
        global = true,
        value_enum,
        default_value = "warn",
        env = "HEDGEROW_LOG"
    )]
    log: LogLevel,
    /// Whether the user chose that level; `jepsen run` has a default of its own.
    #[arg(skip)]
    is_log_chosen: bool,
    /// The form of the log's lines
    #[arg(
        long,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value = "text",
        env = "HEDGEROW_LOG_FORMAT"
    )]
    log_format: log::LogFormat,
    #[command(subcommand)]
    command: Command,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a three-node cluster on this machine, with a disk and every gateway
    Dev(dev::DevOptions),
    /// Run one node, or list and inspect the nodes of a cluster
    Node(node_command::NodeArguments),
    /// Create, clone, import, inspect, change and delete virtual disks
    Disk {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: Box<disk::DiskCommand>,
    },
    /// Create, inspect, change and delete buckets, which S3 and Swift serve
    Bucket {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: bucket::BucketCommand,
    },
    /// Create, list, resize and delete NFS shares, and show and change their exports
    Share {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: share::ShareCommand,
    },
    /// List the deleted disks, shares and buckets that can be undeleted, and purge them
    Trash {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: trash::TrashCommand,
    },
    /// Define the webhooks to which buckets can send events
    Destination {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: destination::DestinationCommand,
    },
    /// Create, import, list and delete access keys for S3 and Swift
    Key {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: key::KeyCommand,
    },
    /// Take, list, compare, export and delete snapshots, and revert a disk to one
    Snapshot {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: snapshot::SnapshotCommand,
    },
    /// Copy snapshots to a directory or to S3, and list, verify, restore and expire the copies
    Backup {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: backup::BackupCommand,
    },
    /// Keep standby copies of disks, shares and buckets in a second cluster, and fail over to them
    #[command(after_help = mirror::SCENARIOS)]
    Mirror {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: mirror::MirrorCommand,
    },
    /// Pair this cluster with another for mirroring, and list, change and remove such peers
    Peer {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: peer::PeerCommand,
    },
    /// Create key files, and inspect and rotate the master key of encrypted disks
    Kms {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: kms::KmsCommand,
    },
    /// Create, inspect, change and delete tenants, which own disks within a quota
    Tenant {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: tenant::TenantCommand,
    },
    /// List, create, change and delete classes of service: named settings for disks
    Class {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: class::ClassCommand,
    },
    /// Show the cluster's health, nodes and space
    Status {
        #[command(flatten)]
        options: ClientOptions,
        /// Keep trying for up to two minutes, until the cluster answers and every shard reports
        #[arg(long)]
        wait: bool,
    },
    /// Check clocks, reachability, seeds, certificates, keys, file systems, exports and backups, and
    /// say how to cure each finding. Fails only if something is broken
    Doctor {
        #[command(flatten)]
        options: ClientOptions,
    },
    /// Write a .tar.gz of status, configuration, metrics and recent logs, without secrets or users' data
    SupportBundle {
        #[command(flatten)]
        options: ClientOptions,
        /// The archive to create
        file: PathBuf,
    },
    /// List alerts, and have them posted to a webhook or mailed
    Alert {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: alert::AlertCommand,
    },
    /// Show live IOPS, throughput and latency of the cluster, its proxies and its busiest disks
    Top {
        #[command(flatten)]
        options: ClientOptions,
        #[command(flatten)]
        top: top::TopOptions,
    },
    /// Name the stage and the node behind a disk's slowest recent requests
    Why {
        #[command(flatten)]
        options: ClientOptions,
        /// The disk's name
        disk: String,
    },
    /// Move all data and metadata off a node
    Drain {
        #[command(flatten)]
        options: ClientOptions,
        /// The node's name or id
        node: String,
        /// Stop draining, so that the node takes data again
        #[arg(long)]
        undo: bool,
        /// Show the progress until the node is drained. Interrupting this does not stop the drain
        #[arg(long, conflicts_with = "undo")]
        wait: bool,
        #[command(flatten)]
        purge: trash::PurgeFlag,
    },
    /// List, add, drain and remove the pools of nodes, one for each drive
    Pool {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: pool::PoolCommand,
    },
    /// Set up, secure or upgrade the cluster, change its settings, or add, maintain or remove a node
    Cluster {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: cluster::ClusterCommand,
    },
    /// Bring a cluster back that has lost the majority of its metadata for good
    #[command(after_help = recover::STEPS)]
    Recover {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: recover::RecoverCommand,
    },
    /// List the proxies and their active/passive pairs, and fail a pair over
    Proxy {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: proxy::ProxyCommand,
    },
    /// Check every stored copy now, and repair those that are damaged
    Scrub {
        #[command(flatten)]
        options: ClientOptions,
        #[command(flatten)]
        scrub: scrub::ScrubOptions,
    },
    /// Follow long work: drains, scrubs, splits, shrinks and policy changes
    Task {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: task::TaskCommand,
    },
    /// Create, list and revoke tokens for the REST API and the web UI
    Token {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: token::TokenCommand,
    },
    /// Show who changed what, newest first
    Audit {
        #[command(flatten)]
        options: ClientOptions,
        #[command(flatten)]
        audit: audit::AuditOptions,
    },
    /// List or split metadata shards
    Shard {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: shard::ShardCommand,
    },
    /// Print a script that completes commands, flags and the names of disks, shares and buckets in a shell
    Completions(completions::CompletionOptions),
    /// Test a cluster under faults, and check histories of concurrent operations
    Jepsen {
        #[command(subcommand)]
        command: jepsen::JepsenCommand,
    },
    /// Fill or exercise one store with small blobs, and report its memory
    #[command(hide = true)]
    StoreLoad(store_load::StoreLoadOptions),
}

impl Command {
    /// Whether errors are printed as JSON.
    fn is_for_scripts(&self) -> bool {
        match self {
            Self::Dev(options) => options.json,
            Self::Node(arguments) => arguments.is_for_scripts(),
            Self::Disk { options, .. }
            | Self::Bucket { options, .. }
            | Self::Share { options, .. }
            | Self::Trash { options, .. }
            | Self::Destination { options, .. }
            | Self::Key { options, .. }
            | Self::Snapshot { options, .. }
            | Self::Backup { options, .. }
            | Self::Mirror { options, .. }
            | Self::Peer { options, .. }
            | Self::Kms { options, .. }
            | Self::Tenant { options, .. }
            | Self::Class { options, .. }
            | Self::Proxy { options, .. }
            | Self::Status { options, .. }
            | Self::Doctor { options }
            | Self::SupportBundle { options, .. }
            | Self::Alert { options, .. }
            | Self::Top { options, .. }
            | Self::Why { options, .. }
            | Self::Drain { options, .. }
            | Self::Pool { options, .. }
            | Self::Cluster { options, .. }
            | Self::Recover { options, .. }
            | Self::Scrub { options, .. }
            | Self::Task { options, .. }
            | Self::Token { options, .. }
            | Self::Audit { options, .. }
            | Self::Shard { options, .. } => options.json,
            Self::Completions(_) | Self::Jepsen { .. } | Self::StoreLoad(_) => false,
        }
    }
}

/// The command line is wrong.
const EXIT_USAGE: u8 = 2;

/// Parses the command line. With `--json`, a usage error is JSON like any other error.
fn parsed() -> Result<CommandLine, ExitCode> {
    let error = match command_tree::parse(std::env::args_os()) {
        Ok(line) => return Ok(line),
        Err(error) => error,
    };
    if error.use_stderr() && std::env::args_os().any(|argument| argument == "--json") {
        let text = error.to_string();
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        let message = lines.next().unwrap_or_default();
        let message = message.trim_start_matches("error: ");
        let rest: Vec<&str> = lines.map(str::trim).collect();
        let remedy = Some(rest.join(" ")).filter(|rest| !rest.is_empty());
        eprintln!(
            "{}",
            failure::json_line(message, remedy.as_deref(), None, EXIT_USAGE)
        );
        return Err(ExitCode::from(EXIT_USAGE));
    }
    error.exit()
}

fn main() -> ExitCode {
    allocator::disable_huge_pages();
    let line = match parsed() {
        Ok(line) => line,
        Err(code) => return code,
    };
    abort_on_panic();
    log::set_format(line.log_format);
    if let Err(error) = choose_mutant() {
        eprintln!("hedgerow: {error}");
        return ExitCode::from(EXIT_USAGE);
    }
    let logging = Logging {
        level: match line.log {
            LogLevel::Debug => Level::Debug,
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error => Level::Error,
        },
    };
    let command = match line.command {
        Command::Jepsen { command } => {
            return jepsen::run(command, line.is_log_chosen.then_some(logging));
        }
        command => command,
    };
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if let Command::Node(arguments) = &command
        && let Some(threads) = arguments.worker_threads
    {
        runtime.worker_threads(threads.into());
    }
    let runtime = runtime
        .enable_all()
        // Made when they are needed; the shares of the directories bound them, so that no disk waits for another.
        .max_blocking_threads(4096)
        .thread_keep_alive(allocator::IDLE_THREAD_LIFETIME)
        .on_thread_park(allocator::collect_if_due)
        .build()
        .expect("a runtime needs threads, and the machine refused them");
    let in_json = command.is_for_scripts();
    let result = runtime.block_on(run(command, logging));
    let code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::tell(&error, in_json),
    };
    exit::finish(runtime).unwrap_or(code)
}

async fn run(command: Command, logging: Logging) -> anyhow::Result<()> {
    let open = |options| Session::open(client_env(logging), options);
    let diagnose = |options| Session::open_to_diagnose(client_env(logging), options);
    match command {
        Command::Dev(options) => {
            process::prepare();
            process::stop_with_terminal();
            dev::run(options, logging).await
        }
        Command::Node(arguments) => node_command::run(arguments, logging).await,
        Command::Disk { options, command } => disk::run(&open(options)?, *command).await,
        Command::Bucket { options, command } => bucket::run(&open(options)?, command).await,
        Command::Share { options, command } => share::run(&open(options)?, command).await,
        Command::Trash { options, command } => trash::run(&open(options)?, command).await,
        Command::Destination { options, command } => {
            destination::run(&open(options)?, command).await
        }
        Command::Key { options, command } => key::run(&open(options)?, command).await,
        Command::Snapshot { options, command } => snapshot::run(&open(options)?, command).await,
        Command::Backup { options, command } => {
            backup::run(client_env(logging), options, command).await
        }
        Command::Mirror { options, command } => mirror::run(&open(options)?, command).await,
        Command::Peer { options, command } => peer::run(&open(options)?, command).await,
        Command::Kms { options, command } => kms::run(client_env(logging), options, command).await,
        Command::Tenant { options, command } => tenant::run(&open(options)?, command).await,
        Command::Class { options, command } => class::run(&open(options)?, command).await,
        Command::Status { options, wait } => status::run(&open(options)?, wait).await,
        Command::Doctor { options } => doctor::run(&diagnose(options)?).await,
        Command::SupportBundle { options, file } => doctor::bundle(&diagnose(options)?, file).await,
        Command::Alert { options, command } => alert::run(&open(options)?, command).await,
        Command::Completions(options) => {
            completions::run(client_env(logging), options).await;
            Ok(())
        }
        Command::Top { options, top } => top::run(&open(options)?, top).await,
        Command::Why { options, disk } => why::run(&open(options)?, &disk).await,
        Command::Drain {
            options,
            node,
            undo,
            wait,
            purge,
        } => match wait {
            true => lifecycle::drain_and_wait(&open(options)?, &node, purge).await,
            false => lifecycle::drain(&open(options)?, &node, !undo, purge).await,
        },
        Command::Pool { options, command } => pool::run(&open(options)?, command).await,
        Command::Cluster { options, command } => cluster::run(command, options, logging).await,
        Command::Proxy { options, command } => proxy::run(&open(options)?, command).await,
        Command::Recover { options, command } => recover::run(&open(options)?, command).await,
        Command::Scrub { options, scrub } => scrub::run(&open(options)?, scrub).await,
        Command::Task { options, command } => task::run(&open(options)?, command).await,
        Command::Token { options, command } => token::run(&open(options)?, command).await,
        Command::Audit { options, audit } => audit::run(&open(options)?, audit).await,
        Command::Shard { options, command } => shard::run(&open(options)?, command).await,
        Command::StoreLoad(options) => store_load::run(options, logging).await,
        Command::Jepsen { .. } => unreachable!("answered before the runtime was built"),
    }
}

/// Plants the bug that HEDGEROW_MUTANT names; in a production build there are none to plant.
fn choose_mutant() -> Result<(), String> {
    let Some(name) = std::env::var_os("HEDGEROW_MUTANT") else {
        return Ok(());
    };
    let name = name.to_string_lossy().into_owned();
    #[cfg(feature = "mutants")]
    {
        let mutant = hedgerow_env::mutants::find(&name);
        let mutant = mutant.ok_or_else(|| format!("HEDGEROW_MUTANT: no mutant {name:?}"))?;
        hedgerow_env::mutants::choose(Some(mutant));
        eprintln!("hedgerow: running with the mutant {name}");
        Ok(())
    }
    #[cfg(not(feature = "mutants"))]
    Err(format!(
        "HEDGEROW_MUTANT={name}: this build holds no mutants; unset it"
    ))
}
