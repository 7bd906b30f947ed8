//! `hedgerow cluster init`, `secure` and `reissue`, and what they and `join` report.
//!
//! Invariants: a new authority overwrites no file, and leaves none if the command fails; the
//! configuration is written last.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hedgerow_admin::AdminClient;
use hedgerow_env::{CertificateSubject, ClientRole, NodeId};
use hedgerow_pki::{
    Authority, Certificate, MODE_PUBLIC, MODE_SECRET, Order, PkiError, PrivateKey, create_file,
    read_pem, replace_file,
};
use hedgerow_protocol::{CREDENTIAL_SECONDS_DEFAULT, TlsMode};
use serde::Serialize;

use super::config_text::with_mode;
use super::key_file;
use super::layout::{Layout, host_of};
use super::site::{Site, mode_of, node_credential};
use crate::client::shell_word;
use crate::out::say;
use crate::production::{Logging, client_env, wall};
use crate::render::{self, printable};

/// What a command has set up.
#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    node: String,
    id: String,
    tls: TlsMode,
    config: String,
    certificate: String,
    certificate_expires: String,
    #[serde(flatten)]
    founded: Option<Founded>,
    next: Vec<Step>,
}

/// The files of a new authority.
#[derive(Debug, Serialize)]
struct Founded {
    credential: String,
    authority_key: String,
    authority_certificate: String,
}

/// What to do next.
#[derive(Debug, Serialize)]
struct Step {
    description: String,
    command: Option<String>,
}

fn shown(path: &Path) -> String {
    std::path::absolute(path)
        .unwrap_or_else(|_| path.to_owned())
        .display()
        .to_string()
}

impl Outcome {
    /// For a node whose files are written.
    pub(super) fn of(site: &Site) -> anyhow::Result<Self> {
        let certificate = Certificate::from_pem(&read_pem(&site.credential)?)?;
        let CertificateSubject::Node(node) = certificate.info()?.subject else {
            bail!("{}: not a node's certificate", site.credential.display());
        };
        Ok(Self {
            node: site.node.name.clone(),
            id: format!("{:016x}", node.0),
            tls: site.mode,
            config: shown(&site.config),
            certificate: shown(&site.credential),
            certificate_expires: certificate.expires.to_string(),
            founded: None,
            next: Vec::new(),
        })
    }

    fn then(mut self, description: impl Into<String>, command: Option<String>) -> Self {
        let description = description.into();
        self.next.push(Step {
            description,
            command,
        });
        self
    }

    pub(super) fn then_each(self, descriptions: Vec<String>) -> Self {
        (descriptions.into_iter()).fold(self, |outcome, text| outcome.then(text, None))
    }

    pub(super) fn then_start(self) -> Self {
        let command = format!("hedgerow node --config {}", shell_word(&self.config));
        self.then(
            "Start the node unless it runs, by its service, or as the owner of its data with:",
            Some(command),
        )
    }

    pub(super) fn then_restart(self) -> Self {
        self.then(
            "Restart the node, and wait until `hedgerow status` shows it up.",
            None,
        )
    }

    pub(super) fn then_require(self) -> Self {
        let command = format!(
            "hedgerow cluster secure --require --config {}",
            shell_word(&self.config)
        );
        self.then(
            "When every node has TLS, run this on one node after the other, and restart it:",
            Some(command),
        )
    }

    /// A step that runs `hedgerow ARGUMENTS` with the first credential.
    fn then_ask(self, site: &Site, description: &str, arguments: &str) -> Self {
        let (address, credential) = (
            shell_word(&site.node.advertise),
            shell_word(&shown(&credential_path(site))),
        );
        let command = format!("hedgerow {arguments} --connect {address} --credential {credential}");
        self.then(description, Some(command))
    }

    fn founded(mut self, site: &Site) -> Self {
        self.founded = Some(Founded {
            credential: shown(&credential_path(site)),
            authority_key: shown(&site.authority_key()),
            authority_certificate: shown(&trust_path(site)),
        });
        self
    }

    pub(super) fn print(&self, in_json: bool) {
        if in_json {
            return say!("{}", render::json(self));
        }
        let mut fields = vec![
            ("node", format!("{} ({})", self.node, self.id)),
            ("configuration", self.config.clone()),
            ("TLS", self.tls.name().into()),
            (
                "certificate",
                format!("{} (renews itself)", self.certificate),
            ),
        ];
        if let Some(files) = &self.founded {
            fields.extend([
                ("admin credential", format!("{} (secret)", files.credential)),
                (
                    "authority",
                    format!("{} (for browsers and curl)", files.authority_certificate),
                ),
                (
                    "authority's key",
                    format!("{} (secret; keep a copy offline)", files.authority_key),
                ),
            ]);
        }
        say!("{}", render::fields(fields));
        for (number, step) in (1..).zip(&self.next) {
            say!("\n{number}. {}", printable(&step.description));
            if let Some(command) = &step.command {
                say!("   {}", printable(command));
            }
        }
    }
}

/// In the default directory, the command line finds this file by itself.
fn credential_path(site: &Site) -> PathBuf {
    site.config.with_file_name("credential.pem")
}

fn trust_path(site: &Site) -> PathBuf {
    site.config.with_file_name("ca.pem")
}

/// Signs a certificate for a new key.
fn issue(
    authority: &Authority,
    subject: CertificateSubject,
    name: &str,
    hosts: &[String],
    lifetime: Duration,
) -> anyhow::Result<(PrivateKey, Certificate)> {
    let private = PrivateKey::generate()?;
    let key = &private.public_key();
    // The key is random, so its digest is too.
    let serial = key.digest()[..15]
        .iter()
        .fold(1, |sum, byte| sum << 8 | u128::from(*byte));
    let order = Order {
        subject,
        name,
        key,
        hosts,
        serial,
        lifetime,
    };
    let certificate = authority.issue(&order, wall())?;
    Ok((private, certificate))
}

fn issue_to_node(authority: &Authority, site: &Site, node: NodeId) -> anyhow::Result<String> {
    let subject = CertificateSubject::Node(node);
    let (key, certificate) = issue(
        authority,
        subject,
        &site.node.name,
        &site.hosts,
        site.lifetime,
    )?;
    node_credential(node, &key, &certificate, authority.certificate(), wall())
}

fn founding_paths(site: &Site) -> [PathBuf; 4] {
    [
        site.authority_key(),
        site.credential.clone(),
        credential_path(site),
        trust_path(site),
    ]
}

fn check_absent(paths: impl IntoIterator<Item = PathBuf>) -> Result<(), PkiError> {
    let existing = paths
        .into_iter()
        .find(|path| path.symlink_metadata().is_ok());
    existing.map_or(Ok(()), |path| Err(PkiError::Exists(path)))
}

/// Writes a new authority's files, and then calls `configure`. If anything fails, removes them.
fn found(
    site: &Site,
    node: NodeId,
    configure: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let authority = Authority::generate(wall())?;
    let trusted = authority.certificate().to_pem();
    let subject = CertificateSubject::Client {
        name: "admin".into(),
        role: ClientRole::Admin,
    };
    let lifetime = Duration::from_secs(CREDENTIAL_SECONDS_DEFAULT);
    let (key, admin) = issue(&authority, subject, "admin", &[], lifetime)?;
    let contents = [
        (
            authority.key().to_pem() + &trusted + &admin.to_pem(),
            MODE_SECRET,
        ),
        (issue_to_node(&authority, site, node)?, MODE_SECRET),
        (key.to_pem() + &admin.to_pem() + &trusted, MODE_SECRET),
        (trusted, MODE_PUBLIC),
    ];
    let mut written = Vec::new();
    let mut files = founding_paths(site).into_iter().zip(contents);
    let result = files.try_for_each(|(path, (text, mode))| {
        create_file(&path, &text, mode)?;
        written.push(path);
        anyhow::Ok(())
    });
    result.and_then(|()| configure()).inspect_err(|_| {
        // The first error is the one to report.
        written
            .iter()
            .for_each(|path| drop(std::fs::remove_file(path)));
    })
}

/// Writes a new node's configuration. It holds no secret, and the command line of every account on
/// the server reads the node's address from it.
pub(super) fn create_config(path: &Path, text: &str) -> Result<(), PkiError> {
    create_file(path, text, MODE_PUBLIC)
}

pub(super) async fn init(
    config: &Path,
    mut layout: Layout,
    logging: Logging,
) -> anyhow::Result<Outcome> {
    check_absent([config.to_owned()])?;
    let (mut site, capacities) = Site::plan(config, &layout, logging).await?;
    layout.default_to_key_file(config)?;
    let keys = layout.key_file(config)?;
    (keys.iter()).try_for_each(|path| key_file::check_place(path, &site))?;
    ensure!(
        !site.has_joined(),
        "{} has been part of a cluster: empty it, or use `hedgerow cluster secure` or `join`",
        site.data_directory.display()
    );
    check_absent(founding_paths(&site))?;
    let text = with_mode(&layout.render(&[], &capacities)?, TlsMode::Required)?;
    let node = site.identify(logging).await?;
    let advice = keys.map(|path| key_file::create(&client_env(logging), &path, &site));
    let advice = Vec::from_iter(advice.transpose()?);
    found(&site, node, || Ok(create_config(config, &text)?))?;
    let mut outcome = Outcome::of(&site)?
        .founded(&site)
        .then_each(advice)
        .then_start();
    if let Some(api) = site.api.take() {
        let is_wildcard = host_of(&api)
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified());
        let host_from = if is_wildcard {
            &site.node.advertise
        } else {
            &api
        };
        let host = host_from.rsplit_once(':').unwrap_or_default().0;
        let port = api.rsplit_once(':').unwrap_or_default().1;
        let description = format!("Make a token for the web UI at https://{host}:{port}/");
        outcome = outcome.then_ask(&site, &description, "token create NAME --role admin");
    }
    Ok(outcome.then_ask(
        &site,
        "For each further server, print the command that adds it:",
        "cluster join-token",
    ))
}

pub(super) async fn secure(config: &Path, logging: Logging) -> anyhow::Result<Outcome> {
    let mut site = Site::read(config)?;
    ensure!(
        site.mode == TlsMode::Off,
        "this node has TLS already. Use `hedgerow cluster join` on the other nodes, and then \
         `hedgerow cluster secure --require` on each"
    );
    check_absent(founding_paths(&site))?;
    let client = AdminClient::new(client_env(logging), vec![site.node.advertise.clone()])?;
    let status = client.status().await?;
    let mut nodes = status.nodes.iter();
    if let Some(other) = nodes.find(|node| mode_of(node).is_some_and(|mode| mode != TlsMode::Off)) {
        bail!(
            "{:?} has a certificate, so the cluster has an authority: run `hedgerow cluster \
             join-token` there, and the command that it prints here",
            other.name
        );
    }
    found(&site.clone(), site.id_in(&status)?, || {
        site.write_mode(TlsMode::Permissive)
    })?;
    let description = "Do not run `secure` on the other nodes. For each, print a command, \
        run it there, and restart that node:";
    let lacks_keys = (!site.has_key_service).then(|| {
        "Give the proxy nodes a key file (`hedgerow kms keygen`, and [kms] in their files) before you \
         require TLS. Otherwise the authority's key is stored on the pools in the clear."
            .to_owned()
    });
    let outcome = Outcome::of(&site)?.founded(&site);
    Ok(
        (outcome.then_each(Vec::from_iter(lacks_keys)).then_restart())
            .then_ask(&site, description, "cluster join-token")
            .then_require(),
    )
}

pub(super) async fn require(config: &Path, logging: Logging) -> anyhow::Result<Outcome> {
    let mut site = Site::read(config)?;
    ensure!(
        site.mode != TlsMode::Off,
        "this node has no certificate: run `hedgerow cluster secure` on the first node, and \
         `hedgerow cluster join` on the others"
    );
    let env = crate::tls::credential_env(logging, &site.credential)?;
    let status = AdminClient::new(env, vec![site.node.advertise.clone()])?
        .status()
        .await?;
    let lacking = status.nodes.iter().filter_map(|node| match mode_of(node) {
        Some(TlsMode::Permissive | TlsMode::Required) => None,
        Some(TlsMode::Off) => Some(format!("{:?} runs without TLS", node.name)),
        None => Some(format!("{:?} does not answer", node.name)),
    });
    let lacking: Vec<String> = lacking.collect();
    ensure!(
        lacking.is_empty(),
        "a node without TLS would be cut off, and {}",
        lacking.join(", ")
    );
    site.write_mode(TlsMode::Required)?;
    Ok(Outcome::of(&site)?.then_restart())
}

pub(super) async fn reissue(
    config: &Path,
    authority: Option<PathBuf>,
    logging: Logging,
) -> anyhow::Result<Outcome> {
    let site = Site::read(config)?;
    ensure!(
        site.mode != TlsMode::Off,
        "{}: TLS is off; see `hedgerow cluster secure`",
        config.display()
    );
    let path = authority.unwrap_or_else(|| site.authority_key());
    let text = read_pem(&path).context("name the authority's key file with --authority")?;
    if let Some(warning) = crate::secret_file::warning(&path) {
        eprintln!("warning: {}", printable(&warning));
    }
    let authority = Authority::from_pem(&text).with_context(|| path.display().to_string())?;
    if site
        .certificates()
        .is_some_and(|(_, trusted)| trusted != *authority.certificate())
    {
        bail!(
            "{}: not the authority of {}",
            path.display(),
            site.credential.display()
        );
    }
    let node = site.identify(logging).await?;
    let subject = site.certificates().and_then(|(own, _)| own.info().ok());
    let is_certified = subject.is_some_and(|info| info.subject == CertificateSubject::Node(node));
    ensure!(
        is_certified || site.has_joined() || !site.is_only_seed(),
        "{} is in no cluster, and this node is its own only seed: with a certificate it would \
         found a second cluster. Run `hedgerow cluster join` with a token from another node",
        site.data_directory.display()
    );
    replace_file(
        &site.credential,
        &issue_to_node(&authority, &site, node)?,
        MODE_SECRET,
    )?;
    Ok(Outcome::of(&site)?.then_start())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn every_account_can_read_a_new_configuration() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("node.toml");
        create_config(&path, "name = 'n1'").unwrap();
        let mode = path.metadata().unwrap().mode() & 0o777;
        assert_eq!(mode, 0o644);
    }
}
