//! One attachment of a disk, from attach until detach or loss.
//!
//! `disk` has the attachment and its public handle, and `state` its transitions. `lease`, `term` and
//! `fence` give it the right to read and write, and `clustered` shares that among several holders.
//! `holder` and `pause` answer other nodes. `inflight` has the operations that outlast an attachment,
//! and `succession` tells whether another node has held the disk between two attachments.

pub(crate) mod clustered;
pub(crate) mod container;
pub(crate) mod disk;
pub(crate) mod fence;
pub(crate) mod holder;
pub(crate) mod inflight;
pub(crate) mod lease;
pub(crate) mod pause;
pub(crate) mod policy;
pub(crate) mod standby;
pub(crate) mod state;
pub(crate) mod succession;
pub(crate) mod term;
