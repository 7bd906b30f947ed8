//! The NFS gateway: each exported share is mounted under its own name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hedgerow_env::{Env, VirtualDiskId, event};
use hedgerow_nfs::{NfsServer, ServerError};
use hedgerow_protocol::DiskRecord;

use super::{Gateway, reachable};
use crate::config::NodeConfig;
use crate::config::nfs::{NfsConfig, Portmapper};
use crate::error::RolesError;
use crate::shares::Shares;

const SERVICE: &str = "nfs";

/// Starts the server.
pub(crate) async fn start(
    env: &Env,
    node: &NodeConfig,
    config: &NfsConfig,
    shares: &Shares,
) -> Result<Arc<dyn Gateway>, RolesError> {
    use hedgerow_nfs::Portmapper as Mapper;
    let start = |portmapper| {
        let mut server = hedgerow_nfs::NfsConfig::new(config.listen.clone());
        server.portmapper = portmapper;
        async move { NfsServer::start(env, &server, Arc::new(shares.clone())).await }
    };
    let server = match &config.portmapper {
        Portmapper::Off => start(Mapper::Off).await?,
        Portmapper::Listen(address) => start(Mapper::Listen(address.clone())).await?,
        Portmapper::Register(address) => start(Mapper::Register(address.clone())).await?,
        Portmapper::Auto(address) => match start(Mapper::Listen(address.clone())).await {
            Err(ServerError::Portmapper(error)) => {
                let rpcbind = on_loopback(address);
                let text = format!("no portmapper of its own: {error}; registering at {rpcbind}");
                event!(env, Info, SERVICE, "{text}");
                start(Mapper::Register(rpcbind)).await?
            }
            started => started?,
        },
    };
    let own = || reachable(server.address(), &node.advertise);
    Ok(Arc::new(NfsGateway {
        address: config.advertise.clone().unwrap_or_else(own),
        server,
        shares: shares.clone(),
    }))
}

/// The same port on loopback, from where alone rpcbind takes registrations.
fn on_loopback(address: &str) -> String {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    let port = port.parse().unwrap_or(Portmapper::DEFAULT_PORT);
    let host: IpAddr = match address.parse::<SocketAddr>().map(|parsed| parsed.ip()) {
        Ok(host) if host.is_loopback() => host,
        Ok(IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
        _ => Ipv4Addr::LOCALHOST.into(),
    };
    SocketAddr::new(host, port).to_string()
}

struct NfsGateway {
    server: NfsServer,
    address: String,
    shares: Shares,
}

impl Gateway for NfsGateway {
    fn service(&self) -> &'static str {
        SERVICE
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)> {
        let shares = self.shares.exported(names);
        let exports = shares.into_iter().map(|share| {
            let url = format!("{SERVICE}://{}/{}", self.address, share.name);
            (share, url)
        });
        exports.collect()
    }

    fn refresh(&self, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.shares.refresh(timeout))
    }

    fn clients(&self) -> Vec<(VirtualDiskId, String)> {
        self.server.clients(&self.shares.offered())
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.server.stop())
    }
}

#[cfg(test)]
mod tests {
    use super::on_loopback;

    #[test]
    fn registration_goes_to_loopback() {
        for (address, expected) in [
            ("0.0.0.0:111", "127.0.0.1:111"),
            ("node-1:1111", "127.0.0.1:1111"),
            ("127.0.0.2:111", "127.0.0.2:111"),
            ("[::]:111", "[::1]:111"),
        ] {
            assert_eq!(on_loopback(address), expected);
        }
    }
}
