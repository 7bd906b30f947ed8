//! Exchanges a node's certificate when a new first pool has given the node a new id.
//!
//! The former certificate is an admin's, so it creates a join token, and the node redeems that for a
//! new key. Removing the former id revokes the former certificate.

use std::sync::Arc;

use anyhow::Context as _;
use hedgerow_admin::{AdminClient, JoinTicket, NewJoinToken};
use hedgerow_env::{BoxFuture, NodeId, event};
use hedgerow_node::Enrolment;
use hedgerow_pki::{Certificate, MODE_SECRET, PrivateKey, replace_file};

use super::site::{Site, node_credential};
use crate::tls::NodeTls;

/// The token is redeemed at once.
const TOKEN_SECONDS: u64 = 120;

struct Exchange {
    site: Site,
    tls: NodeTls,
}

pub(crate) fn enrolment(site: &Site, tls: &NodeTls) -> Arc<dyn Enrolment> {
    let (site, tls) = (site.clone(), tls.clone());
    Arc::new(Exchange { site, tls })
}

impl std::fmt::Debug for Exchange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Exchange({})", self.site.credential.display())
    }
}

impl Enrolment for Exchange {
    fn enrol(&self, node: NodeId, addresses: Vec<String>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let exchanged = self.exchange(node, addresses).await;
            exchanged.map_err(|error| format!("{error:#}"))
        })
    }
}

impl Exchange {
    async fn exchange(&self, node: NodeId, addresses: Vec<String>) -> anyhow::Result<()> {
        let (env, site) = (self.tls.env(), &self.site);
        let (_, trusted) = site.certificates().context("it cannot be read")?;
        let client = AdminClient::new(env.clone(), addresses)?;
        let lifetime_seconds = Some(TOKEN_SECONDS);
        let token = client.create_join_token(NewJoinToken { lifetime_seconds });
        let ticket = JoinTicket::parse(&token.await?.token).context("the join token is damaged")?;
        let key = PrivateKey::generate()?;
        let request = site.signing_request(node, &key)?;
        let certificate = Certificate::from_pem(&client.join(&ticket, request).await?.certificate)?;
        let now = env.cluster_time().estimate;
        let text = node_credential(node, &key, &certificate, &trusted, now)?;
        replace_file(&site.credential, &text, MODE_SECRET)?;
        self.tls.reload_as(node)?;
        event!(env, Info, "pki", "the certificate now names {node}");
        Ok(())
    }
}
