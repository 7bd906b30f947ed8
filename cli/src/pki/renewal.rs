//! A running node's part in the PKI: it signs, follows revocations, and renews its certificate.
//!
//! Invariants: each renewal makes a new key; a clock that is behind shortens no certificate; a node
//! that knows the authority's key to be in the root does not start in a mode that accepts plaintext.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hedgerow_admin::AdminClient;
use hedgerow_env::{Backoff, WallTime, event};
use hedgerow_node::Node;
use hedgerow_pki::{Certificate, MODE_PUBLIC, MODE_SECRET, PrivateKey, replace_file};
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, TAG_VALID_UNTIL, TlsMode};

use super::signer::NodeSigner;
use super::site::{Site, node_credential};
use crate::duration;
use crate::tls::NodeTls;

const DAY: Duration = Duration::from_hours(24);
/// Renewal starts after a third of it, so a node may be off for 60 days.
pub(crate) const LIFETIME_DEFAULT: Duration = DAY.saturating_mul(90);
/// Short enough for a test, and several times the pause between attempts.
const LIFETIME_MIN: Duration = Duration::from_secs(30);
/// Apple's systems refuse a server certificate that is valid for longer than 825 days.
const LIFETIME_MAX: Duration = DAY.saturating_mul(730);
/// How soon another node's revocation takes effect here. It costs one read of the root.
const POLL_PERIOD: Duration = Duration::from_secs(5);
/// Between checks of whether the node serves yet, and between reads of the root that fail.
const START_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause between attempts to renew.
const PAUSE_MAX: Duration = Duration::from_mins(10);

const MARKER_TEXT: &str = "The cluster's metadata holds the key of its certificate authority.\n\
    While this file exists, the node starts only with tls.mode = \"required\".\n";

/// Parses `tls.lifetime`.
pub(crate) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = Some(duration::parse(text)?);
    let allowed = lifetime.filter(|lifetime| (LIFETIME_MIN..=LIFETIME_MAX).contains(lifetime));
    allowed.ok_or_else(|| "30s to 730d".into())
}

/// Refuses a mode in which a plaintext caller could read the authority's key from the root.
pub(crate) fn check_mode(site: &Site) -> anyhow::Result<()> {
    let marker = site.required_marker();
    ensure!(
        site.mode == TlsMode::Required || !marker.exists(),
        "{}: tls.mode must be \"required\": the cluster's metadata holds the key of its certificate \
         authority, which a plaintext caller could read. To give that authority up, delete {}",
        site.config.display(),
        marker.display()
    );
    Ok(())
}

/// Gives `node` its signer, and starts its tasks.
pub(crate) fn start(node: &Node, site: Site, tls: &NodeTls) -> anyhow::Result<()> {
    let env = node.env();
    let (_, trusted) = site
        .certificates()
        .with_context(|| format!("{}: cannot be read", site.credential.display()))?;
    node.install_signer(Arc::new(NodeSigner::new(
        env,
        &site,
        tls.clone(),
        trusted.clone(),
    )));
    tls.allow_peers(node, trusted.fingerprint());
    env.spawn(
        "revocations",
        follow_root(node.clone(), site.clone(), tls.clone()),
    );
    let renewer = Renewer {
        node: node.clone(),
        site,
        tls: tls.clone(),
        trusted,
    };
    env.spawn("renewal", renewer.run());
    Ok(())
}

async fn until_serving(node: &Node) {
    while node.waits_for().is_some() {
        node.env().sleep(START_PAUSE).await;
    }
}

/// Gives the gateways the root's revocations and feature level. Returns whether the root answered.
async fn load_rules(node: &Node, tls: &NodeTls) -> bool {
    if !node.load_revocations().await {
        return false;
    }
    // A level is never lowered, so only a cached one that is too low needs the root.
    let level = match node.groups().directory().view().state.feature_level {
        cached if cached >= LEVEL_SAFE_DEFAULTS => Ok(cached),
        _ => node.groups().feature_level(POLL_PERIOD).await,
    };
    level.map(|level| tls.admit_hosts(level)).is_ok()
}

async fn follow_root(node: Node, site: Site, tls: NodeTls) {
    until_serving(&node).await;
    let (env, mut is_replicated) = (node.env(), false);
    loop {
        let mut backoff = Backoff::new(START_PAUSE, POLL_PERIOD);
        while !load_rules(&node, &tls).await {
            env.sleep(backoff.next_pause()).await;
        }
        if !is_replicated && node.replicate_authority().await {
            is_replicated = true;
            if site.mode != TlsMode::Required {
                event!(
                    env,
                    Error,
                    "pki",
                    "a plaintext caller of this node can read the key of the cluster's authority: set tls.mode = \"required\""
                );
            } else if let Err(error) =
                replace_file(&site.required_marker(), MARKER_TEXT, MODE_PUBLIC)
            {
                event!(env, Warn, "pki", "{error}");
            }
        }
        env.sleep(POLL_PERIOD).await;
    }
}

/// How long until a certificate is to be renewed: after a third of its own lifetime, or of the
/// `configured` one if that is shorter.
fn until_due(issued: WallTime, expires: WallTime, configured: Duration, now: WallTime) -> Duration {
    let between = |from: WallTime, to: WallTime| Duration::from_millis(to.0.saturating_sub(from.0));
    (between(issued, expires).min(configured) / 3).saturating_sub(between(issued, now))
}

struct Renewer {
    node: Node,
    site: Site,
    tls: NodeTls,
    trusted: Certificate,
}

impl Renewer {
    async fn run(self) {
        until_serving(&self.node).await;
        let (env, site) = (self.node.env(), &self.site);
        // Also after a success, so that clocks which disagree cause no flood of renewals.
        let pause = (site.lifetime / 30).min(PAUSE_MAX);
        let mut backoff = Backoff::new(Duration::from_secs(1), pause);
        let mut paused_until = env.now();
        loop {
            let (own, now) = (site.certificates(), env.cluster_time().estimate);
            let own = own.map(|(own, _)| own);
            // Browsers and older nodes refuse one from the future. Since this clock may be the wrong
            // one, its successor must last as long.
            let premature = own.as_ref().filter(|own| now < own.valid_from);
            let valid_until = premature.map(|own| own.expires);
            let own = own.filter(|own| own.hosts == site.hosts);
            let wait = own.map_or(Duration::ZERO, |own| {
                until_due(own.issued(), own.expires, site.lifetime, now)
            });
            let wait = wait.max(paused_until.since(env.now()));
            if valid_until.is_none() && !wait.is_zero() {
                // The clock may step meanwhile.
                env.sleep(wait.min(POLL_PERIOD)).await;
                continue;
            }
            match self.renew(valid_until).await {
                Ok(expires) => {
                    event!(
                        env,
                        Info,
                        "pki",
                        "renewed the certificate; it expires at {expires}"
                    );
                    backoff.reset();
                    paused_until = env.now() + pause;
                }
                Err(error) => {
                    let expires = self.tls.certificate().expires;
                    event!(
                        env,
                        Warn,
                        "pki",
                        "cannot renew the certificate, which expires at {expires}: {error:#}"
                    );
                    env.sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Gets a certificate that is valid now, and at least until `valid_until`.
    async fn renew(&self, valid_until: Option<WallTime>) -> anyhow::Result<WallTime> {
        let (node, site) = (&self.node, &self.site);
        // Any node can sign once the root has the key; until then one of them can.
        let topology = node.groups().directory().topology();
        let others = topology
            .nodes
            .iter()
            .filter(|other| other.node != node.id());
        let mut addresses = vec![site.node.advertise.clone()];
        addresses.extend(others.map(|other| other.address.clone()));
        let key = PrivateKey::generate()?;
        let client = AdminClient::new(node.env().clone(), addresses)?;
        let mut request = site.signing_request(node.id(), &key)?;
        if let Some(time) = valid_until {
            request.extensions.set_time(TAG_VALID_UNTIL, time);
        }
        let issued = client.renew_certificate(request).await?;
        let certificate = Certificate::from_pem(&issued.certificate)?;
        ensure!(
            valid_until.is_none_or(|time| time <= certificate.expires),
            "the node that signed runs an older release, and would shorten the certificate"
        );
        let now = node.env().cluster_time().estimate;
        let text = node_credential(node.id(), &key, &certificate, &self.trusted, now)?;
        replace_file(&site.credential, &text, MODE_SECRET)?;
        self.tls.reload()?;
        Ok(certificate.expires)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_due_after_a_third_of_the_shorter_lifetime() {
        let day = |number: u64| WallTime((100 + number) * 86_400_000);
        let due = |configured, now| until_due(day(0), day(90), DAY * configured, now);
        assert_eq!(due(90, day(10)), DAY * 20);
        assert_eq!(due(365, day(10)), DAY * 20);
        assert_eq!(due(33, day(10)), DAY);
        assert_eq!(due(90, day(30)), Duration::ZERO);
        assert_eq!(due(90, day(500)), Duration::ZERO);
        assert_eq!(due(90, WallTime(0)), DAY * 30);
    }
}
