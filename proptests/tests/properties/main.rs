//! Property tests and golden vectors, one module for each subject.
//!
//! They form one program because each test program links the product's crates again.

mod block_map;
mod codec_golden;
mod dedup;
mod history;
mod iscsi;
mod jepsen;
mod journal;
mod metacache;
mod pages_state;
mod placement;
mod rpc_frame;
mod storage;
