//! `hedgerow cluster host-certificate`.
//!
//! Invariant: one folder serves tlshd, qemu and libnbd, and no file of it is replaced unasked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use hedgerow_admin::{AdminError, ErrorCode, HostCertificate, NewHostCertificate};
use hedgerow_pki::{Certificate, MODE_PUBLIC, MODE_SECRET, PrivateKey, read_pem, replace_file};
use serde_json::json;

use crate::client::Session;
use crate::duration;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

/// The names that qemu and libnbd look for, and tlshd's configuration.
const FILES: [&str; 4] = [
    "tlshd.conf",
    "ca-cert.pem",
    "client-key.pem",
    "client-cert.pem",
];
/// Where the manual puts the folder on a host.
const FOLDER_ON_HOST: &str = "/etc/pki/hedgerow";

/// `hedgerow cluster host-certificate ...`
#[derive(Subcommand, Debug)]
pub(crate) enum HostCommand {
    /// Make a key on this machine, have it certified, and write the files for tlshd, qemu and libnbd
    Create(CreateHost),
    /// List the hosts' certificates
    List,
    /// Revoke a certificate for ever, and end its connections
    Revoke {
        /// Its serial number, or a host's name for all its certificates
        #[arg(value_name = "NAME")]
        named: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct CreateHost {
    /// The host's name, as --allow-host and an export's host=NAME give it
    name: String,
    /// It is only for this tenant's disks and shares [default: those without a tenant, and those
    /// that name the host]
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// How long it is valid, up to 3650d [default: 365d]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    expires: Option<Duration>,
    /// The folder to write [default: NAME]
    #[arg(long, short, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Replace the folder's files, and keep the host's tenant. The former certificate stays valid, and its connections open
    #[arg(long)]
    renew: bool,
}

pub(super) async fn run(session: &Session, command: HostCommand) -> anyhow::Result<()> {
    let client = &session.client;
    let mut all = match command {
        HostCommand::Create(options) => return create(session, options).await,
        HostCommand::List => {
            (session.wait("listing certificates", client.host_certificates())).await?
        }
        HostCommand::Revoke { named } => {
            (session.wait("revoking", client.revoke_host_certificate(&named))).await?
        }
    };
    all.sort_by_key(|one| (one.name.clone(), one.created.clone()));
    if session.options.json {
        say!("{}", render::json(&json!({ "host_certificates": all })));
        return Ok(());
    }
    let row = |one: HostCertificate| {
        let tenant = one.tenant.unwrap_or_else(|| "none".into());
        [
            one.name,
            tenant,
            render::word(one.state),
            one.expires,
            one.serial,
        ]
    };
    let columns = [
        Left("HOST", 16),
        Left("TENANT", 10),
        Left("STATE", 8),
        Left("EXPIRES", 25),
        Left("SERIAL", 0),
    ];
    say!("{}", render::table(columns, all.into_iter().map(row)));
    Ok(())
}

fn tlshd_configuration() -> String {
    let [_, authority, key, certificate] = FILES;
    format!(
        "[authenticate.client]\n\
         x509.truststore={FOLDER_ON_HOST}/{authority}\n\
         x509.certificate={FOLDER_ON_HOST}/{certificate}\n\
         x509.private_key={FOLDER_ON_HOST}/{key}\n"
    )
}

fn write(folder: &Path, [authority, key, certificate]: [String; 3]) -> anyhow::Result<()> {
    let modes = [MODE_PUBLIC, MODE_PUBLIC, MODE_SECRET, MODE_PUBLIC];
    let texts = [tlshd_configuration(), authority, key, certificate];
    for (position, (name, text)) in FILES.iter().zip(texts).enumerate() {
        // An operator may have edited the first two, for an outside authority.
        if position >= 2 || !folder.join(name).exists() {
            replace_file(&folder.join(name), &text, modes[position])?;
        }
    }
    Ok(())
}

/// Refuses a folder whose files must stay, before a certificate is issued for nothing.
fn check_folder(folder: &Path, host: &str, renews: bool) -> Result<(), AdminError> {
    let shown = printable(&folder.display().to_string());
    let present = FILES.iter().find(|name| folder.join(name).exists());
    let certificate = read_pem(&folder.join(FILES[3])).and_then(|pem| Certificate::from_pem(&pem));
    let owner = certificate.ok().and_then(|it| it.host_name());
    let text = match (present, owner) {
        _ if folder.exists() && !folder.is_dir() => format!("{shown} is not a folder"),
        (Some(name), _) if !renews => {
            format!("{shown} has a {name} already: add --renew, or name another --output")
        }
        (_, Some(owner)) if !owner.eq_ignore_ascii_case(host) => {
            format!("{shown} has the certificate of {owner}: name another --output")
        }
        _ => return Ok(()),
    };
    Err(AdminError::new(ErrorCode::Exists, text))
}

/// The tenant in the newest certificate of the host `name`.
async fn present_tenant(session: &Session, name: &str) -> anyhow::Result<Option<String>> {
    let listing = session.client.host_certificates();
    let all = session.wait("listing certificates", listing).await?;
    let own = all
        .into_iter()
        .filter(|it| it.name.eq_ignore_ascii_case(name));
    Ok(own
        .max_by_key(|it| it.created.clone())
        .and_then(|it| it.tenant))
}

async fn create(session: &Session, options: CreateHost) -> anyhow::Result<()> {
    let folder = (options.output).unwrap_or_else(|| options.name.clone().into());
    let shown = printable(&folder.display().to_string());
    check_folder(&folder, &options.name, options.renew)?;
    let key = PrivateKey::generate()?;
    let tenant = match options.tenant {
        None if options.renew => present_tenant(session, &options.name).await?,
        tenant => tenant,
    };
    let mut new = NewHostCertificate::new(options.name, key.signing_request()?);
    new.tenant = tenant;
    new.lifetime_seconds = options.expires.map(|lifetime| lifetime.as_secs());
    let creating = session.client.create_host_certificate(new);
    let created = session.wait("creating the certificate", creating).await?;
    let host = created.host_certificate;
    write(
        &folder,
        [created.authority, key.to_pem(), created.certificate],
    )
    .with_context(|| {
        format!(
            "certificate {} was issued, but its files were not saved: revoke it",
            host.serial
        )
    })?;
    if session.options.json {
        let folder = folder.display().to_string();
        say!(
            "{}",
            render::json(&json!({ "host_certificate": host, "folder": folder }))
        );
    } else {
        let owner = host.tenant.map(|it| format!(" (tenant {it})"));
        let owner = owner.unwrap_or_default();
        say!(
            "created the certificate of {}{owner} in {shown}; it expires at {}",
            host.name,
            host.expires
        );
        say!(
            "Copy the folder to {FOLDER_ON_HOST} on the host. For NFS, copy its tlshd.conf to /etc too."
        );
    }
    Ok(())
}
