//! `hedgerow cluster join`.
//!
//! Invariants: the token's secret goes only to a node whose authority has the token's fingerprint;
//! the key is on disk before the token is used, so a retry after any failure can use it again; a
//! node gets its certificate only after it has lost the means to found a cluster; the configuration
//! is written last.

use std::fmt;
use std::io::Read as _;
use std::net::{ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use hedgerow_admin::{AdminClient, ErrorCode, JoinTicket};
use hedgerow_env::NodeId;
use hedgerow_node::NodeConfig;
use hedgerow_pki::{Certificate, MODE_SECRET, PrivateKey, create_file, read_pem, replace_file};
use hedgerow_protocol::TlsMode;

use super::config_text::with_mode;
use super::inherit;
use super::key_file::{self, Sources};
use super::layout::{Layout, host_of};
use super::setup::Outcome;
use super::site::{Site, mode_of, node_credential};
use crate::production::{Logging, wall};
use crate::progress;
use crate::render::printable;

/// Several times a token with three addresses of the greatest length.
const TOKEN_BYTES_MAX: u64 = 8192;

/// What is left to do for a node that could not be given the cluster's key service.
const NO_KEY_SERVICE: &str = "The cluster has a master key, and this node has no [kms]. Copy that table, \
                              and any file that it names, from another node or from your copy.";

/// A join token as it was typed.
#[derive(Clone)]
pub(crate) struct TokenText(pub(super) String);

impl fmt::Debug for TokenText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TokenText(..)")
    }
}

impl TokenText {
    fn ticket(&self) -> anyhow::Result<JoinTicket> {
        let mut text = self.0.clone();
        if text == "-" {
            let mut bytes = Vec::new();
            (std::io::stdin().take(TOKEN_BYTES_MAX)).read_to_end(&mut bytes)?;
            text = hedgerow_env::text::decode_lossy(&bytes);
        }
        // The whole command may be pasted, and a terminal or a mail may have wrapped it.
        let text = text.rsplit("cluster join ").next().unwrap_or_default();
        let word: String = text.chars().filter(char::is_ascii_graphic).collect();
        JoinTicket::parse(&word).context(
            "this is not a whole join token: copy it again from `hedgerow cluster join-token`",
        )
    }
}

/// This server's address on the route to one of `addresses`. Connecting a UDP socket sends nothing.
fn local_address(addresses: &[String]) -> Option<String> {
    let resolved = addresses
        .iter()
        .filter_map(|address| address.to_socket_addrs().ok());
    resolved.flatten().find_map(|peer| {
        let socket = UdpSocket::bind(if peer.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })
        .ok()?;
        socket.connect(peer).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    })
}

pub(super) async fn run(
    token: &TokenText,
    config: &Path,
    layout: &Layout,
    connect: Option<&str>,
    logging: Logging,
) -> anyhow::Result<Outcome> {
    let mut ticket = token.ticket()?;
    let named = connect.into_iter().flat_map(|all| all.split(','));
    ticket.addresses.splice(0..0, named.map(str::to_owned));
    if config.exists() {
        ensure!(
            *layout == Layout::default(),
            "{} exists already, and is not overwritten. To get a certificate for that node, leave \
             out the options that describe a new one",
            config.display()
        );
        return certify_existing(&ticket, Site::read(config)?, logging).await;
    }
    let mut layout = layout.clone();
    layout.listen = layout.listen.or_else(|| local_address(&ticket.addresses));
    let (mut site, capacities) = Site::plan(config, &layout, logging).await?;
    check_reachable(&site.node.advertise, &ticket.addresses)?;
    let (credential, seeds) = obtain(&ticket, &site, logging).await?;
    ensure!(
        seeds.iter().any(|seed| *seed != site.node.advertise),
        "{} is the address of the cluster's only node: give this server's with --listen",
        site.node.advertise
    );
    site.mode = cluster_mode(&ticket, &site, logging).await?;
    let advice = take_over(&mut layout, &site, &seeds, logging).await?;
    site.mark_as_joined()?;
    replace_file(&site.credential, &credential, MODE_SECRET)?;
    let text = with_mode(&layout.render(&seeds, &capacities)?, site.mode)?;
    super::setup::create_config(config, &text)?;
    std::fs::remove_file(site.pending_key())?;
    Ok(Outcome::of(&site)?.then_each(advice).then_start())
}

/// Completes `layout` from the cluster at `seeds`, and gets its key file. Returns what the operator
/// has yet to do.
async fn take_over(
    layout: &mut Layout,
    site: &Site,
    seeds: &[String],
    logging: Logging,
) -> anyhow::Result<Vec<String>> {
    let env = crate::tls::credential_env(logging, &site.pending_key())?;
    let mut others = seeds.to_vec();
    others.retain(|seed| *seed != site.node.advertise);
    let sources = match layout.has_no_key_service() {
        true => Sources::default(),
        false => Sources::find(&env, &others).await?,
    };
    let holder = sources.model().filter(|holder| !others.contains(holder));
    others.extend(holder.cloned());
    let models = inherit::configurations(&env, &others).await;
    let directory = site.config.parent().unwrap_or(Path::new("."));
    let route = |address: &str| local_address(&[address.to_owned()]);
    let host = host_of(&site.node.listen);
    let mut advice = inherit::complete(layout, &models, (host, &route), directory);
    layout.place_key_file(&site.config)?;
    if let Some(path) = layout.key_file(&site.config)? {
        key_file::check_place(&path, site)?;
        advice.extend(sources.install(&env, &path, site).await?);
    } else if sources.is_needed && layout.is_key_service_unknown() {
        advice.push(NO_KEY_SERVICE.into());
    }
    Ok(advice)
}

/// Gets the key file for a configuration that exists: the file that it names, or for a proxy without
/// `[kms]` a new one. Returns what the operator has yet to do: no failure keeps the node from getting
/// its certificate.
async fn restore_key_file(site: &Site, contacts: &[String], logging: Logging) -> Option<String> {
    let lacks_table =
        !site.has_key_service && site.node.roles.contains(hedgerow_protocol::Roles::PROXY);
    let path = match lacks_table {
        true => site.config.with_file_name(key_file::NAME_DEFAULT),
        false => site.key_file.clone().filter(|path| !path.exists())?,
    };
    let restoring = async {
        let env = crate::tls::credential_env(logging, &site.pending_key())?;
        let sources = Sources::find(&env, contacts).await?;
        if !lacks_table {
            return sources.install(&env, &path, site).await;
        } else if !sources.is_needed {
            return Ok(None);
        }
        key_file::check_place(&path, site)?;
        if sources.install(&env, &path, site).await?.is_some() || !path.exists() {
            return Ok(Some(NO_KEY_SERVICE.into()));
        }
        site.write_key_file(key_file::NAME_DEFAULT)?;
        Ok(None)
    };
    restoring.await.unwrap_or_else(|error| {
        let path = path.display();
        Some(format!("Copy the key file to {path} by hand: {error:#}."))
    })
}

/// Debian resolves a server's own name to 127.0.1.1, where no other server would reach the node.
fn check_reachable(own: &str, cluster: &[String]) -> anyhow::Result<()> {
    let is_on_loopback =
        |addresses: &[String]| local_address(addresses).map(|source| inherit::is_loopback(&source));
    ensure!(
        (is_on_loopback(&[own.into()]), is_on_loopback(cluster)) != (Some(true), Some(false)),
        "{own} is a loopback address on this server, so the other nodes could not reach it: give \
         its IP address with --listen"
    );
    Ok(())
}

async fn certify_existing(
    ticket: &JoinTicket,
    mut site: Site,
    logging: Logging,
) -> anyhow::Result<Outcome> {
    let (credential, contacts) = obtain(ticket, &site, logging).await?;
    site.mark_as_joined()?;
    add_seeds(&mut site, &contacts)?;
    let mode = match site.mode {
        TlsMode::Off => cluster_mode(ticket, &site, logging).await?,
        mode => mode,
    };
    let needs_restart = mode != site.mode;
    let advice = restore_key_file(&site, &contacts, logging).await;
    replace_file(&site.credential, &credential, MODE_SECRET)?;
    site.write_mode(mode)?;
    std::fs::remove_file(site.pending_key())?;
    let outcome = Outcome::of(&site)?.then_each(Vec::from_iter(advice));
    Ok(match (needs_restart, mode) {
        (false, _) => outcome.then_start(),
        (true, TlsMode::Permissive) => outcome.then_restart().then_require(),
        (true, _) => outcome.then_restart(),
    })
}

/// The seeds with which `node` finds the cluster at `contacts`; `None` if it has them all. It is no
/// longer among them: only a first seed founds a cluster.
fn seeds_with(node: &NodeConfig, contacts: &[String]) -> Option<Vec<String>> {
    let mut seeds = Vec::new();
    for address in node.seeds.iter().chain(contacts) {
        if *address != node.advertise && !seeds.contains(address) {
            seeds.push(address.clone());
        }
    }
    let is_new = |seed| !node.seeds.contains(seed);
    seeds.iter().any(is_new).then_some(seeds)
}

/// A node with an empty first pool has only its seeds to find the cluster by. The first node's name
/// only itself, and another's may all have been removed.
fn add_seeds(site: &mut Site, contacts: &[String]) -> anyhow::Result<()> {
    let Some(seeds) = seeds_with(&site.node, contacts) else {
        return Ok(());
    };
    let advice = format!("set seeds = {seeds:?} in {}", site.config.display());
    match site.write_seeds(seeds) {
        Err(error) if site.is_only_seed() => {
            Err(error.context(format!("{advice}, and run this command again")))
        }
        Err(error) => {
            eprintln!("warning: {}", printable(&format!("{advice}: {error:#}")));
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Uses the token. Returns the node's credential, which is also in its pending file, and seeds.
async fn obtain(
    ticket: &JoinTicket,
    site: &Site,
    logging: Logging,
) -> anyhow::Result<(String, Vec<String>)> {
    let fingerprint = ticket.fingerprint;
    if site
        .certificates()
        .is_some_and(|(_, trusted)| trusted.fingerprint() != fingerprint)
    {
        bail!(
            "{}: this node's certificate is of another cluster than the token",
            site.credential.display()
        );
    }
    // An empty first pool is refused to a node that knows no other to rejoin through.
    let mut seeded = site.clone();
    if let Some(seeds) = seeds_with(&site.node, &ticket.addresses) {
        seeded.node.seeds = seeds;
    }
    let node: NodeId = seeded.identify(logging).await?;
    let pending = site.pending_key();
    if !pending.exists() {
        create_file(&pending, &PrivateKey::generate()?.to_pem(), MODE_SECRET)?;
    }
    let key = PrivateKey::from_pem(&read_pem(&pending)?)?;
    let is_authority = move |der: &[u8]| {
        Certificate::from_der(der).is_ok_and(|one| one.fingerprint() == fingerprint)
    };
    let env = crate::tls::pinned_env(logging, is_authority)?;
    let client = AdminClient::new(env.clone(), ticket.addresses.clone())?;
    let joining = client.join(ticket, site.signing_request(node, &key)?);
    let what = || format!("joining through {}", client.current_address());
    let issued = progress::shown(&env, what, joining)
        .await
        .map_err(|mut error| {
            error.code = match error.code {
                // Unlike other requests, this one is always safe to repeat.
                ErrorCode::UnknownOutcome => ErrorCode::Unavailable,
                // The advice for this code is about credentials, which a joining node does not use.
                ErrorCode::Unauthenticated => ErrorCode::Forbidden,
                code => code,
            };
            error
        })?;
    let authority = Certificate::from_pem(&issued.authority)?;
    ensure!(
        authority.fingerprint() == fingerprint,
        "the cluster's authority is not the token's"
    );
    let credential = node_credential(
        node,
        &key,
        &Certificate::from_pem(&issued.certificate)?,
        &authority,
        wall(),
    )?;
    replace_file(&pending, &credential, MODE_SECRET)?;
    Ok((credential, issued.seeds))
}

/// The mode for a node that has just got its certificate: permissive only while the cluster is
/// being secured.
async fn cluster_mode(
    ticket: &JoinTicket,
    site: &Site,
    logging: Logging,
) -> anyhow::Result<TlsMode> {
    let env = crate::tls::credential_env(logging, &site.pending_key())?;
    let client = AdminClient::new(env, ticket.addresses.clone())?;
    if client.authority().await?.replicated {
        return Ok(TlsMode::Required);
    }
    let nodes = client.status().await?.nodes;
    Ok(
        match nodes
            .iter()
            .filter_map(mode_of)
            .all(|mode| mode == TlsMode::Required)
        {
            true => TlsMode::Required,
            false => TlsMode::Permissive,
        },
    )
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::JoinSecret;

    use super::*;

    #[test]
    fn a_token_survives_pasting_and_a_cut_one_is_refused_unquoted() {
        let ticket = JoinTicket {
            id: 1,
            secret: JoinSecret([2; 16]),
            fingerprint: [3; 32],
            addresses: vec!["a:1".into(), "[::1]:2".into()],
        };
        let text = ticket.to_text();
        let (head, tail) = text.split_at(60);
        for typed in [
            text.clone(),
            format!("\u{feff}{head}\r\n  {tail}\r\n"),
            format!("hedgerow cluster join {text}\n"),
        ] {
            assert_eq!(TokenText(typed).ticket().unwrap(), ticket);
        }
        for typed in ["", head, &text[..text.len() - 1], &text[1..]] {
            let error = TokenText(typed.into()).ticket().unwrap_err().to_string();
            assert!(error.contains("whole join token") && !error.contains(&text[5..40]));
        }
    }
}
