//! [`Site`]: three nodes that each serve S3 and NBD, and how clients reach them.

use std::path::Path;

use serde_json::json;

use crate::cluster::Gateway::{Api, Nbd, S3, Swift};
use crate::cluster::{Cluster, make_certificate, program};

/// For virtual-host style. The tests resolve it to loopback themselves.
const DOMAIN: &str = "s3.test";
const DIRECT_BYTES: &str = "hedgerow_object_direct_bytes_total";

/// A running cluster. The first node also serves Swift, and the second speaks HTTPS.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// Of each node's S3 gateway.
    pub(super) urls: Vec<String>,
}

impl Site {
    pub(super) fn start(folder: &Path) -> anyhow::Result<Self> {
        let names = format!("-addext subjectAltName=IP:127.0.0.1,DNS:{DOMAIN},DNS:*.{DOMAIN}");
        make_certificate(folder, "s3", &names)?;
        let https = json!({ "s3": { "certificate": "s3.crt", "key": "s3.key" } });
        let cluster = Cluster::plan(folder)
            .key_file()
            .serve(.., &[S3, Nbd, Api])
            .serve(0, &[Swift])
            .configure(.., |it| it.set(json!({ "s3": { "domains": [DOMAIN] } })))
            .configure(1, |it| it.set(https.clone()))
            .start()?;
        let urls = ["http", "https", "http"].into_iter().zip(&cluster.nodes);
        let urls = urls.map(|(scheme, node)| format!("{scheme}://{}", node.endpoint(S3)));
        Ok(Self {
            urls: urls.collect(),
            cluster,
        })
    }

    /// What `tests/s3/harness.py` reads.
    pub(super) fn description(&self) -> anyhow::Result<[(&str, String); 7]> {
        let nodes = &self.cluster.nodes;
        let pids = nodes.iter().map(|node| Ok(node.pid()?.to_string()));
        let nbd = Vec::from_iter(nodes.iter().map(|node| node.nbd_url("")));
        Ok([
            ("NBD_URLS", nbd.join(" ")),
            ("HEDGEROW", program().display().to_string()),
            ("HEDGEROW_CONNECT", nodes[0].address.clone()),
            (
                "NODE_PIDS",
                pids.collect::<anyhow::Result<Vec<_>>>()?.join(" "),
            ),
            ("S3_URLS", self.urls.join(" ")),
            ("S3_DOMAIN", DOMAIN.into()),
            ("SWIFT_URL", nodes[0].http_url(Swift)),
        ])
    }

    /// The bytes that each node has stored for buckets that another one holds.
    pub(super) fn direct_bytes(&self) -> anyhow::Result<Vec<f64>> {
        let token = self.cluster.token("metrics", "viewer")?;
        let of = |index| {
            let page = self.cluster.metrics(index, &token)?;
            let samples = page.lines().filter(|line| line.starts_with(DIRECT_BYTES));
            let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            Ok(values.sum())
        };
        (0..self.urls.len()).map(of).collect()
    }
}
