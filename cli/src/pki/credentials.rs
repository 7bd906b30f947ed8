//! `hedgerow cluster join-token`, `credential` and `authority`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Subcommand, ValueEnum};
use hedgerow_admin::{Credential, CredentialRole, JoinToken, NewCredential, NewJoinToken};
use hedgerow_pki::{MODE_SECRET, PkiError, PrivateKey, create_file};
use serde_json::json;

use crate::client::Session;
use crate::duration;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

/// `hedgerow cluster credential ...`
#[derive(Subcommand, Debug)]
pub(crate) enum CredentialCommand {
    /// Make a key on this machine, have it certified, and write both to a new file
    Create {
        /// Who it is for; the audit log shows it
        name: String,
        /// What it may do
        #[arg(long, value_enum)]
        role: RoleOption,
        /// How long it is valid, up to 3650d [default: 365d]
        #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
        expires: Option<Duration>,
        /// The file to write [default: NAME.pem]
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List the credentials
    List,
    /// Revoke a credential for ever
    Revoke {
        /// Its serial number, or a name for all credentials of that name
        #[arg(value_name = "NAME")]
        named: String,
    },
}

#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum RoleOption {
    Admin,
    Operator,
    Viewer,
}

pub(super) async fn run(session: &Session, command: CredentialCommand) -> anyhow::Result<()> {
    let client = &session.client;
    let mut credentials = match command {
        CredentialCommand::Create {
            name,
            role,
            expires,
            output,
        } => {
            return create(session, name, role, expires, output).await;
        }
        CredentialCommand::List => {
            session
                .wait("listing credentials", client.credentials())
                .await?
        }
        CredentialCommand::Revoke { named } => {
            session
                .wait("revoking", client.revoke_credential(&named))
                .await?
        }
    };
    credentials.sort_by_key(|one| (one.name.clone(), one.created.clone()));
    if session.options.json {
        say!("{}", render::json(&json!({ "credentials": credentials })));
        return Ok(());
    }
    let row = |one: Credential| {
        [
            one.name,
            render::word(one.role),
            render::word(one.state),
            one.expires,
            one.serial,
        ]
    };
    let columns = [
        Left("NAME", 16),
        Left("ROLE", 9),
        Left("STATE", 8),
        Left("EXPIRES", 25),
        Left("SERIAL", 0),
    ];
    say!(
        "{}",
        render::table(columns, credentials.into_iter().map(row))
    );
    Ok(())
}

async fn create(
    session: &Session,
    name: String,
    role: RoleOption,
    expires: Option<Duration>,
    output: Option<PathBuf>,
) -> anyhow::Result<()> {
    let path = output.unwrap_or_else(|| format!("{name}.pem").into());
    if path.exists() {
        return Err(PkiError::Exists(path).into());
    }
    let key = PrivateKey::generate()?;
    let new = NewCredential {
        name,
        role: match role {
            RoleOption::Admin => CredentialRole::Admin,
            RoleOption::Operator => CredentialRole::Operator,
            RoleOption::Viewer => CredentialRole::Viewer,
        },
        lifetime_seconds: expires.map(|lifetime| lifetime.as_secs()),
        signing_request: key.signing_request()?,
    };
    let created = session
        .wait(
            "creating the credential",
            session.client.create_credential(new),
        )
        .await?;
    let text = [key.to_pem(), created.certificate, created.authority].concat();
    let credential = created.credential;
    create_file(&path, &text, MODE_SECRET).with_context(|| {
        format!(
            "credential {} was issued, but cannot be used because its key was not saved",
            credential.serial
        )
    })?;
    let file = path.display().to_string();
    if session.options.json {
        say!(
            "{}",
            render::json(&json!({ "credential": credential, "file": file }))
        );
    } else {
        let (name, role) = (&credential.name, render::word(credential.role));
        say!(
            "created credential {name} ({role}) in {}; it expires at {}",
            printable(&file),
            credential.expires
        );
        say!("Use it with --credential FILE, or save it as ~/.config/hedgerow/credential.pem");
    }
    Ok(())
}

pub(super) async fn create_join_token(
    session: &Session,
    expires: Option<Duration>,
) -> anyhow::Result<()> {
    let new = NewJoinToken {
        lifetime_seconds: expires.map(|lifetime| lifetime.as_secs()),
    };
    let token = session
        .wait(
            "creating a join token",
            session.client.create_join_token(new),
        )
        .await?;
    if session.options.json {
        say!("{}", render::json(&token));
    } else {
        // Standard output is the command alone, for `ssh HOST "$(hedgerow cluster join-token)"`.
        eprintln!(
            "Run this on the server to add, as the node's user. It works once, until {}:",
            token.expires
        );
        say!("{}", token.command);
    }
    Ok(())
}

pub(super) async fn list_join_tokens(session: &Session) -> anyhow::Result<()> {
    let tokens = session
        .wait("listing join tokens", session.client.join_tokens())
        .await?;
    print_join_tokens(session, tokens);
    Ok(())
}

pub(super) async fn revoke_join_token(session: &Session, id: &str) -> anyhow::Result<()> {
    let token = session
        .wait("revoking", session.client.revoke_join_token(id))
        .await?;
    print_join_tokens(session, vec![token]);
    Ok(())
}

fn print_join_tokens(session: &Session, mut tokens: Vec<JoinToken>) {
    tokens.sort_by_key(|token| token.created.clone());
    if session.options.json {
        return say!("{}", render::json(&json!({ "join_tokens": tokens })));
    }
    let row = |token: JoinToken| {
        [
            token.id,
            render::word(token.state),
            token.expires,
            token.created_by,
            token.used_by.unwrap_or_default(),
        ]
    };
    let columns = [
        Left("ID", 17),
        Left("STATE", 8),
        Left("EXPIRES", 25),
        Left("CREATED BY", 17),
        Left("USED BY", 0),
    ];
    say!("{}", render::table(columns, tokens.into_iter().map(row)));
}

pub(super) async fn show_authority(session: &Session, pem: bool) -> anyhow::Result<()> {
    let authority = session
        .wait("reading the authority", session.client.authority())
        .await?;
    if session.options.json {
        say!("{}", render::json(&authority));
    } else if pem {
        say!(
            "{}",
            hedgerow_pki::Certificate::from_pem(&authority.certificate)?
                .to_pem()
                .trim_end()
        );
    } else {
        let key = match authority.replicated {
            true => "in the cluster's metadata: every node can sign",
            false => "only on the node where it was made, until every node requires TLS",
        };
        let fields = [
            ("fingerprint", authority.fingerprint),
            ("expires", authority.expires),
            ("key", key.into()),
        ];
        say!("{}", render::fields(fields));
    }
    Ok(())
}
