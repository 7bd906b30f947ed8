//! Ports for the servers of a test.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// Ports of loopback that are free now; held together, so that they differ.
pub(crate) fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    // Below the ephemeral ports, one of which any outgoing connection could take meanwhile.
    const PORTS: std::ops::Range<u32> = 21_000..32_000;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = |_| {
        let turn = std::process::id() % 1000 * 211 + TRIED.fetch_add(1, Ordering::Relaxed);
        u16::try_from(PORTS.start + turn % (PORTS.end - PORTS.start)).expect("a port")
    };
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<u16> = PORTS.map(next).filter(is_free).take(count).collect();
    anyhow::ensure!(ports.len() == count, "no free port on loopback");
    Ok(ports)
}
