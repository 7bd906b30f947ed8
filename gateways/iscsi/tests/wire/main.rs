//! Tests of the iSCSI crate's public interface: the PDU codec, and sessions over real TCP.

mod codec;
#[path = "../../examples/host/mod.rs"]
mod host;
mod loopback;
mod two_portals;
