//! Client caches are coherent and bounded.
//!
//! Clients' histories show a stale answer only if somebody reads it. This oracle asks each cache
//! for all that it would answer, and compares that with the shards and the members.

use hedgerow_env::{OpenMode, event};
use hedgerow_node::Node;

use crate::failure::Failure;
use crate::world::NodeIndex;

const ORACLE: &str = "caches";

/// What the cache of `node` holds of its attached disks is what the cluster holds.
pub(crate) async fn check_coherence(index: NodeIndex, node: &Node) -> Result<(), Failure> {
    for disk in node
        .proxy()
        .map(|proxy| proxy.attached())
        .unwrap_or_default()
    {
        let (audit, name) = (disk.audit_cache().await, &disk.record().name);
        let (pages, units) = (audit.pages, audit.units);
        event!(
            node.env(),
            Debug,
            "sim",
            "{name}: audited {pages} cached pages and {units} units"
        );
        if let Some(difference) = audit.differences.first() {
            let text =
                format!("the client cache of node {index} is stale for disk {name}: {difference}");
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    Ok(())
}

/// The files below `mount` keep to the size of the cache of `node`, once it has loaded them.
pub(crate) async fn check_size(index: NodeIndex, node: &Node, mount: &str) -> Result<(), Failure> {
    let report = node.proxy().and_then(|proxy| proxy.cache_report());
    let Some(report) = report.filter(|report| report.is_up) else {
        return Ok(());
    };
    let (disk, directory) = (node.env().disk(), format!("{mount}/hedgerow-cache"));
    let mut bytes = 0;
    for name in disk.list(&directory).await.unwrap_or_default() {
        let file = disk.open(&format!("{directory}/{name}"), OpenMode::Existing);
        if let Ok(file) = file.await {
            bytes += file.length().await.unwrap_or(0);
        }
    }
    // A write that was given up may land after the cache was loaded again.
    let size = report.size_bytes;
    if bytes > size + size / 8 {
        let text = format!(
            "the client cache of node {index} takes {bytes} bytes, though its limit is {size}"
        );
        return Err(Failure::correctness(ORACLE, text));
    }
    Ok(())
}
