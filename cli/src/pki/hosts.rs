//! `hedgerow cluster host-certificate`.
//!
//! Invariants: no file of a folder is replaced unasked; a renewal keeps the name and the tenant's id
//! that the folder's own certificate states.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use hedgerow_admin::{AdminError, ErrorCode, HostCertificate, NewHostCertificate};
use hedgerow_env::TenantId;
use hedgerow_pki::{Certificate, PrivateKey};
use serde_json::json;

use super::host_folder::{FOLDER_ON_HOST, HostFolder};
use crate::client::Session;
use crate::duration;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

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
    /// Replace the folder's key and certificate, and keep that certificate's tenant. The former certificate stays valid, and its connections open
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

fn refusal(code: ErrorCode, text: String) -> anyhow::Error {
    AdminError::new(code, text).into()
}

/// The name of the tenant for which the folder `shown` is renewed.
async fn tenant_to_keep(
    session: &Session,
    (folder, shown): (&HostFolder, &str),
    options: &CreateHost,
) -> anyhow::Result<Option<String>> {
    let listing = session.client.host_certificates();
    let mut issued = session.wait("listing certificates", listing).await?;
    issued.retain(|it| it.name.eq_ignore_ascii_case(&options.name));
    let Some(certificate) = &folder.certificate else {
        // The name alone does not tell: several tenants may have a host of that name.
        if options.tenant.is_none() && issued.iter().any(|it| it.tenant.is_some()) {
            let text = format!(
                "{shown} has no certificate whose tenant could be kept: name the host's folder \
                 with --output or its tenant with --tenant, or make a new folder without --renew"
            );
            return Err(refusal(ErrorCode::NotFound, text));
        }
        return Ok(options.tenant.clone());
    };
    let other = |whose: &str| {
        let text = format!("{shown} has the certificate of {whose}: name another --output");
        refusal(ErrorCode::Exists, text)
    };
    let (host, serial) = (certificate.host()).ok_or_else(|| other("no host of this cluster"))?;
    if !host.name.eq_ignore_ascii_case(&options.name) {
        return Err(other(&host.name));
    }
    // Another cluster gives the tenant's id to another tenant. One of a replaced authority is listed.
    if !issued
        .iter()
        .any(|it| it.serial == format!("{serial:032x}"))
    {
        let reading = session.client.authority();
        let authority = session.wait("reading the authority", reading).await?;
        if !certificate.is_signed_by(&Certificate::from_pem(&authority.certificate)?) {
            return Err(other("another cluster's host"));
        }
    }
    let tenant = name_of(session, host.tenant, shown).await?;
    match (&options.tenant, tenant) {
        (Some(_), None) => Err(other("a host without a tenant")),
        (Some(asked), Some(own)) if *asked != own => Err(other(&format!("a host of tenant {own}"))),
        (_, tenant) => Ok(tenant),
    }
}

/// The name of the tenant in the certificate of the folder `shown`.
async fn name_of(session: &Session, id: TenantId, shown: &str) -> anyhow::Result<Option<String>> {
    if id == TenantId::default() {
        return Ok(None);
    }
    let all = (session.wait("listing tenants", session.client.list_tenants())).await?;
    let tenant = all.into_iter().find(|it| it.id == id.0).ok_or_else(|| {
        let text = format!(
            "the tenant of the certificate in {shown} was deleted: make a new folder, without --renew"
        );
        refusal(ErrorCode::NotFound, text)
    })?;
    Ok(Some(tenant.name))
}

async fn create(session: &Session, options: CreateHost) -> anyhow::Result<()> {
    let path = (options.output.clone()).unwrap_or_else(|| options.name.clone().into());
    let shown = printable(&path.display().to_string());
    if path.exists() && !path.is_dir() {
        return Err(refusal(
            ErrorCode::Exists,
            format!("{shown} is not a folder"),
        ));
    }
    let folder = HostFolder::open(&path)?;
    let tenant = match (options.renew, folder.existing_file()) {
        (true, _) => tenant_to_keep(session, (&folder, &shown), &options).await?,
        (false, None) => options.tenant,
        (false, Some(name)) => {
            let text =
                format!("{shown} has a {name} already: add --renew, or name another --output");
            return Err(refusal(ErrorCode::Exists, text));
        }
    };
    let key = PrivateKey::generate()?;
    let mut new = NewHostCertificate::new(options.name, key.signing_request()?);
    new.tenant = tenant;
    new.lifetime_seconds = options.expires.map(|lifetime| lifetime.as_secs());
    let creating = session.client.create_host_certificate(new);
    let created = session.wait("creating the certificate", creating).await?;
    let host = created.host_certificate;
    let save = || {
        let certificate = Certificate::from_pem(&created.certificate)?;
        let holder = |it: &Certificate| Some(it.host()?.0);
        ensure!(
            (folder.certificate.as_ref())
                .is_none_or(|former| holder(former) == holder(&certificate)),
            "another tenant has taken the name meanwhile"
        );
        folder.write(
            &key,
            &certificate,
            &Certificate::from_pem(&created.authority)?,
        )
    };
    save().with_context(|| {
        let serial = &host.serial;
        format!("certificate {serial} was issued, but not saved: run this again, then revoke it")
    })?;
    if session.options.json {
        let folder = path.display().to_string();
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
