//! The gateways of a node: the servers of client protocols in front of its proxy.

pub(crate) mod iscsi;
