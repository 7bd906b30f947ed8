//! The series on a node's memory: its limit, the shares, and what its clients hold.

use hedgerow_admin::Exposition;
use hedgerow_env::{Env, MemoryShare};

pub(super) fn series(page: &mut Exposition, node: &str, env: &Env) {
    let (tuning, node) = (env.tuning(), ("node", node));
    let help = "The node's `memory` setting.";
    page.gauge(
        "hedgerow_memory_limit_bytes",
        help,
        &[node],
        tuning.memory_bytes,
    );
    for share in MemoryShare::ALL {
        let help = "The part of the memory limit that one use may take.";
        let labels = [node, ("share", share.name())];
        page.gauge(
            "hedgerow_memory_share_bytes",
            help,
            &labels,
            tuning.share(share),
        );
    }
    let usage = env.client_memory().usage();
    let help = "What is in use of a share.";
    let labels = [node, ("share", MemoryShare::Clients.name())];
    page.gauge(
        "hedgerow_memory_used_bytes",
        help,
        &labels,
        usage.used_bytes,
    );
    let help = "Open connections of all gateways and the API.";
    page.gauge(
        "hedgerow_client_connections",
        help,
        &[node],
        usage.connections,
    );
    let help = "Requests of clients that wait for memory.";
    page.gauge(
        "hedgerow_client_memory_waiting",
        help,
        &[node],
        usage.waiting,
    );
    let help = "Connections closed for stalling while they held memory that others waited for.";
    page.counter(
        "hedgerow_client_evictions_total",
        help,
        &[node],
        usage.evictions,
    );
    let help = "Connections that had not logged in, and were closed to make room for new ones.";
    page.counter(
        "hedgerow_client_displaced_total",
        help,
        &[node],
        usage.displaced,
    );
}
