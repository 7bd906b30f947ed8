//! [`CodedUsage`]: how much of a disk is erasure-coded.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskReplication, decode, encode};

/// The field of a [`DiskReplication`] that holds its encoded [`CodedUsage`].
pub const TAG_CODED_USAGE: u16 = 179;
/// The field of a [`DiskReplication`] that holds [`DiskReplication::leftover_bytes`].
pub const TAG_LEFTOVER_BYTES: u16 = 184;
/// A longer reason is cut off, so that the field fits into its record.
const REASON_CHARS_MAX: usize = 256;

/// Sums over the containers of a disk that is coded, or is to be. Bytes are stored bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CodedUsage {
    /// Live data in coded blobs of any scheme, without parity.
    pub coded_bytes: u64,
    /// Live data that is not in the form that the policy asks for, counted once: copies that are to be
    /// coded, or coded data that is to be copies again or to change its scheme.
    pub waiting_bytes: u64,
    /// Dead data in coded blobs, without parity.
    pub dead_bytes: u64,
    /// What all fragments take, with parity and dead data.
    pub fragment_bytes: u64,
    /// Why some data cannot be converted now, or stays as copies against the disk's own policy.
    pub obstacle: Option<String>,
}

impl DiskReplication {
    /// `None` for a disk that neither has nor asks for coded data.
    #[must_use]
    pub fn coded(&self) -> Option<CodedUsage> {
        decode(self.extensions.get(TAG_CODED_USAGE)?).ok()
    }

    /// Adds to [`DiskReplication::coded`].
    pub fn add_coded(&mut self, part: CodedUsage) {
        let mut sum = self.coded().unwrap_or_default();
        sum.coded_bytes += part.coded_bytes;
        sum.waiting_bytes += part.waiting_bytes;
        sum.dead_bytes += part.dead_bytes;
        sum.fragment_bytes += part.fragment_bytes;
        let cut = |reason: String| reason.chars().take(REASON_CHARS_MAX).collect();
        sum.obstacle = sum.obstacle.or(part.obstacle.map(cut));
        self.extensions.set(TAG_CODED_USAGE, encode(&sum).to_vec());
    }

    /// The part of [`CodedUsage::waiting_bytes`] that is in fragments of a scheme which the policy no
    /// longer asks for. Unlike waiting copies, it does not grow as clients write.
    #[must_use]
    pub fn leftover_bytes(&self) -> u64 {
        self.extensions.number(TAG_LEFTOVER_BYTES).unwrap_or(0)
    }

    /// Adds to [`DiskReplication::leftover_bytes`].
    pub fn add_leftover_bytes(&mut self, bytes: u64) {
        if bytes > 0 {
            let sum = self.leftover_bytes().saturating_add(bytes);
            self.extensions.set_number(TAG_LEFTOVER_BYTES, sum);
        }
    }
}

envelope! { CodedUsage = 362 v 1 }
