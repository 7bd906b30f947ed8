//! `hedgerow`: the one binary. Configuration, wiring and every subcommand.

#![expect(
    clippy::disallowed_macros,
    reason = "this crate is not simulated, and every `select` of it is `biased`"
)]

mod admin_client;
mod bench_proxy;
mod client;
mod config_file;
mod dev;
mod failure;
mod jepsen;
mod node_command;
mod out;
mod production;
mod progress;
mod shard;
mod status;
#[cfg(feature = "testing")]
mod testing;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use hedgerow_env::Level;

use crate::client::{ClientOptions, DiskCommand};
use crate::production::{Logging, abort_on_panic, client_env};

/// A storage cluster that lives in its own simulator.
#[derive(Parser, Debug)]
#[command(name = "hedgerow", version, propagate_version = true)]
struct CommandLine {
    /// How much to log to standard error
    #[arg(
        long,
        global = true,
        value_enum,
        default_value = "warn",
        env = "HEDGEROW_LOG"
    )]
    log: LogLevel,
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
    /// Start a three-node cluster on this machine and export a disk over iSCSI
    Dev(dev::DevOptions),
    /// Run one node
    Node {
        /// Its configuration (docs/operations/configuration.md)
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Tell in JSON what can be used, and errors
        #[arg(long)]
        json: bool,
    },
    /// Create, list, show, resize and delete virtual disks
    Disk {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: DiskCommand,
    },
    /// Show the state of the cluster
    Status {
        #[command(flatten)]
        options: ClientOptions,
    },
    /// Move the data off a node, or take that back
    Drain {
        #[command(flatten)]
        options: ClientOptions,
        /// The node's name, or its id
        node: String,
        /// It takes data again
        #[arg(long)]
        undo: bool,
    },
    /// List shards, or split one
    Shard {
        #[command(flatten)]
        options: ClientOptions,
        #[command(subcommand)]
        command: shard::ShardCommand,
    },
    /// Check histories of concurrent operations
    Jepsen {
        #[command(subcommand)]
        command: jepsen::JepsenCommand,
    },
}

impl Command {
    /// Whether a script reads what is said.
    fn is_for_scripts(&self) -> bool {
        match self {
            Self::Dev(options) => options.json,
            Self::Node { json, .. } => *json,
            Self::Disk { options, .. }
            | Self::Status { options }
            | Self::Drain { options, .. }
            | Self::Shard { options, .. } => options.json,
            Self::Jepsen { .. } => false,
        }
    }
}

/// The command line is wrong.
const EXIT_USAGE: u8 = 2;

/// Reads the command line. What is wrong with it is told as everything else is.
fn parsed() -> Result<CommandLine, ExitCode> {
    let error = match CommandLine::try_parse() {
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
            failure::in_one_line(message, remedy.as_deref(), EXIT_USAGE)
        );
        return Err(ExitCode::from(EXIT_USAGE));
    }
    error.exit()
}

fn main() -> ExitCode {
    let line = match parsed() {
        Ok(line) => line,
        Err(code) => return code,
    };
    abort_on_panic();
    if let Err(error) = choose_mutant() {
        eprintln!("hedgerow: {error}");
        return ExitCode::from(EXIT_USAGE);
    }
    let command = match line.command {
        Command::Jepsen { command } => return jepsen::run(command),
        command => command,
    };
    let logging = Logging {
        level: match line.log {
            LogLevel::Debug => Level::Debug,
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error => Level::Error,
        },
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        // Made when they are needed; the shares of the directories bound them, so that no disk waits for another.
        .max_blocking_threads(4096)
        .build()
        .expect("a runtime needs threads, and the machine refused them");
    let in_json = command.is_for_scripts();
    let result = runtime.block_on(run(command, logging));
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::tell(&error, in_json),
    }
}

async fn run(command: Command, logging: Logging) -> anyhow::Result<()> {
    match command {
        Command::Dev(options) => dev::run(options, logging).await,
        Command::Node { config, json } => node_command::run(&config, json, logging).await,
        Command::Disk { options, command } => {
            client::disk(client_env(logging), &options, command).await
        }
        Command::Drain {
            options,
            node,
            undo,
        } => client::drain(client_env(logging), &options, node, !undo).await,
        Command::Shard { options, command } => {
            shard::shard(client_env(logging), &options, command).await
        }
        Command::Status { options } => status::status(client_env(logging), &options).await,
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
