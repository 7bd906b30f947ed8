//! The workload `share` on storage that already runs: a scratch share, or any NFS export.
//!
//! Invariant: a scratch share never admits an address other than the tester's.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures_util::future::join_all;
use hedgerow_env::{Env, StreamKind, event};
use hedgerow_jepsen::run::TestPlan;
use hedgerow_jepsen_clients::{NfsExport, NfsUrl, ShareClients};
use serde_json::{Value as Json, json};

use super::api::RECOVERY_TIME;
use super::reserved_ports::ReservedPorts;
use super::scratch::{NO_HOST, Scratch, new_name};

/// The share is thin, and its files take a few megabytes at most.
const SHARE_BYTES: u64 = 64 << 20;
/// A gateway that takes longer to accept a connection is left out.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Reaches the export at `url` as the user who runs the test, without changing it.
pub(super) async fn export(
    env: &Env,
    url: &NfsUrl,
    plan: &mut TestPlan,
) -> anyhow::Result<NfsExport> {
    let recovery_ms = u64::try_from(NfsExport::RECOVERY_TIME.as_millis())?;
    plan.recovery_ms = plan.recovery_ms.max(recovery_ms);
    let process = std::fs::metadata("/proc/self").context("/proc/self")?;
    let env = env.with_network(Arc::new(ReservedPorts::default()));
    let opened = NfsExport::open(&env, url, (process.uid(), process.gid()), new_name(&env)).await;
    opened.map_err(|why| anyhow!(why))
}

impl Scratch {
    /// Creates the share closed, and opens it to the addresses from which its gateways are reached.
    pub(super) async fn share(&self, hosts: u32, keys: u32) -> anyhow::Result<ShareClients> {
        let spec =
            json!({ "type": "nfs", "size_bytes": SHARE_BYTES, "access": exports([NO_HOST]) });
        let share = self.create("share", spec).await?;
        let urls = share["urls"].as_array().into_iter().flatten();
        let urls: Vec<NfsUrl> = urls.filter_map(|url| url.as_str()?.parse().ok()).collect();
        ensure!(
            !urls.is_empty(),
            "no node serves NFS: add an [nfs] table to the configuration of a proxy"
        );
        let sources = join_all(urls.iter().map(|url| source_address(&self.env, url))).await;
        let (mut gateways, mut own) = (Vec::new(), BTreeSet::new());
        for (url, source) in urls.into_iter().zip(sources) {
            match source {
                Ok(source) => {
                    own.insert(source.to_string());
                    gateways.push((url.address(), url));
                }
                Err(why) => event!(self.env, Warn, "jepsen", "testing without {url}: {why}"),
            }
        }
        ensure!(
            !own.is_empty(),
            "the scratch share cannot be reached over NFS"
        );
        let change = json!({ "access": exports(own.iter().map(String::as_str)) });
        let path = format!("/disks/{}", self.name);
        let answer = (self.api.ask(("PATCH", &path), Some(&change), RECOVERY_TIME)).await;
        (answer.and_then(|answer| answer.body())).context("exporting the scratch share")?;
        let clients = ShareClients::of_share(&self.env, gateways, hosts, keys).await;
        let own = Vec::from_iter(own).join(", ");
        clients.with_context(|| format!("the scratch share, which is exported to {own}"))
    }
}

/// Access rules that let only these addresses in, from any port, so that the tester needs no root.
fn exports<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Json {
    let exports =
        (addresses.into_iter()).map(|address| json!({ "clients": address, "insecure": true }));
    json!({ "exports": Vec::from_iter(exports) })
}

/// This host's address on a connection to `url`.
async fn source_address(env: &Env, url: &NfsUrl) -> anyhow::Result<IpAddr> {
    let connecting = env.network().connect(&url.address(), StreamKind::Client);
    let stream = env.timeout(CONNECT_TIMEOUT, connecting).await??;
    let local: SocketAddr = stream.local_address.parse()?;
    Ok(local.ip().to_canonical())
}
