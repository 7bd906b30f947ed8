//! Reports when the certificates expire with which a node reaches its KMIP service.
//!
//! Does not: report a file that cannot be read. The check of the key service does.

use std::time::Duration;

use hedgerow_kms::{KmipConfig, Provider};
use hedgerow_node::Node;
use hedgerow_pki::{pem_expiry, read_authorities, read_pem};

/// The client reads the files for each connection, so they are replaced without a restart.
const PERIOD: Duration = Duration::from_secs(5);

/// Keeps the report of `node` current, if `provider` is a KMIP service.
pub(crate) fn report_kmip(node: &Node, provider: Option<Provider>) {
    if let Some(Provider::Kmip(config)) = provider {
        node.env()
            .spawn("kmip-expiry", follow(node.clone(), config));
    }
}

async fn follow(node: Node, config: KmipConfig) {
    loop {
        let (certificate, ca) = (config.certificate.clone(), config.ca.clone());
        let reading = node.env().blocking("kmip-expiry", move || {
            let own = read_pem(&certificate).and_then(|pem| pem_expiry(&pem));
            let authorities = read_authorities(&ca).map(|all| all.expiries().to_vec());
            (own.ok(), authorities.unwrap_or_default())
        });
        let (own, authorities) = reading.await;
        node.update_security(|report| {
            report.set_expiries(
                "kmip",
                Vec::from_iter(own.map(|time| (time, String::new()))),
            );
            report.set_expiries("kmip_authority", authorities);
        });
        node.env().sleep(PERIOD).await;
    }
}
