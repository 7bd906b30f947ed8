//! The commands that set up a secured cluster and manage its certificates, and a running node's
//! part in that.
//!
//! Invariant: a private key is made on the machine that uses it, and only the authority's own key
//! ever leaves it.

mod config_text;
mod credentials;
mod enrolment;
mod host_folder;
mod hosts;
mod inherit;
mod join;
mod key_file;
mod layout;
mod renewal;
mod setup;
mod signer;
mod site;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

pub(crate) use self::enrolment::enrolment;
pub(crate) use self::key_file::pool_with;
pub(crate) use self::layout::{RPC_PORT, host_name, host_of, with_port};
pub(crate) use self::renewal::{LIFETIME_DEFAULT, check_mode, parse_lifetime, start};
pub(crate) use self::site::Site;
use crate::client::{ClientOptions, Session};
use crate::duration;
use crate::production::Logging;

/// The file that the manual's service unit names.
const CONFIG_DEFAULT: &str = "/etc/hedgerow/node.toml";

/// The commands that run on a server and write its files.
#[derive(Subcommand, Debug)]
pub(crate) enum SetupCommand {
    /// Set up the first node of a new cluster: its configuration, the certificate authority, an admin
    /// credential and a key file. Overwrites nothing
    Init {
        #[command(flatten)]
        file: ConfigOption,
        #[command(flatten)]
        layout: Box<layout::Layout>,
    },
    /// Add this server to a cluster: get a certificate and the key file, and write a configuration.
    /// If the configuration exists, only get a certificate and a missing key file, and turn TLS on
    Join {
        /// From `hedgerow cluster join-token`; `-` reads it from standard input
        #[arg(value_parser = |text: &str| Ok::<_, String>(join::TokenText(text.into())))]
        token: join::TokenText,
        #[command(flatten)]
        file: ConfigOption,
        #[command(flatten)]
        layout: Box<layout::Layout>,
    },
    /// Start securing a running plaintext cluster, on one of its nodes: make the certificate
    /// authority and an admin credential, and turn TLS on. The other nodes then use `join`
    Secure {
        #[command(flatten)]
        file: ConfigOption,
        /// The last step, on each node: refuse plaintext. Checks that every node has TLS
        #[arg(long)]
        require: bool,
    },
    /// Sign a new certificate for this node with the authority's key file, without the cluster
    Reissue {
        #[command(flatten)]
        file: ConfigOption,
        /// The key file [default: tls/authority.pem in the data directory]
        #[arg(long, value_name = "FILE")]
        authority: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ConfigOption {
    /// The node's configuration file
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    config: PathBuf,
}

/// The commands that ask the cluster's authority.
#[derive(Subcommand, Debug)]
pub(crate) enum AuthorityCommand {
    /// Print the command that adds one server to the cluster
    JoinToken {
        /// How long the token can be used, up to 7d [default: 1h]
        #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
        expires: Option<Duration>,
        /// List the tokens instead
        #[arg(long, conflicts_with_all = ["expires", "revoke"])]
        list: bool,
        /// Revoke the token with this id instead
        #[arg(long, value_name = "ID", conflicts_with = "expires")]
        revoke: Option<String>,
    },
    /// Create, list or revoke credentials for the command line
    Credential {
        #[command(subcommand)]
        command: credentials::CredentialCommand,
    },
    /// Create, list or revoke the certificates with which hosts use NBD and NFS over TLS
    HostCertificate {
        #[command(subcommand)]
        command: hosts::HostCommand,
    },
    /// Show the cluster's certificate authority
    Authority {
        /// Print only its certificate, for browsers and `curl --cacert`
        #[arg(long)]
        pem: bool,
    },
}

/// Runs a command that needs no session.
pub(crate) async fn set_up(
    command: SetupCommand,
    options: &ClientOptions,
    logging: Logging,
) -> anyhow::Result<()> {
    let outcome = match command {
        SetupCommand::Init { file, layout } => setup::init(&file.config, *layout, logging).await,
        SetupCommand::Join {
            token,
            file,
            layout,
        } => {
            join::run(
                &token,
                &file.config,
                &layout,
                options.connect.as_deref(),
                logging,
            )
            .await
        }
        SetupCommand::Secure {
            file,
            require: false,
        } => setup::secure(&file.config, logging).await,
        SetupCommand::Secure {
            file,
            require: true,
        } => setup::require(&file.config, logging).await,
        SetupCommand::Reissue { file, authority } => {
            setup::reissue(&file.config, authority, logging).await
        }
    };
    outcome?.print(options.json);
    Ok(())
}

/// Runs a command of the authority.
pub(crate) async fn run(session: &Session, command: AuthorityCommand) -> anyhow::Result<()> {
    match command {
        AuthorityCommand::JoinToken { list: true, .. } => {
            credentials::list_join_tokens(session).await
        }
        AuthorityCommand::JoinToken {
            revoke: Some(id), ..
        } => credentials::revoke_join_token(session, &id).await,
        AuthorityCommand::JoinToken { expires, .. } => {
            credentials::create_join_token(session, expires).await
        }
        AuthorityCommand::Credential { command } => credentials::run(session, command).await,
        AuthorityCommand::HostCertificate { command } => hosts::run(session, command).await,
        AuthorityCommand::Authority { pem } => credentials::show_authority(session, pem).await,
    }
}
