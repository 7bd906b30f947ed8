//! How much of a container's stored data is dead and can be reclaimed by relocation.

use serde::{Deserialize, Serialize};

/// Blobs of which at most this percentage is live are rewritten, while their fullest store has `used_percent`.
#[must_use]
pub const fn rewritten_live_percent(used_percent: u8) -> u8 {
    match used_percent {
        0..75 => 25,
        75..85 => 50,
        85..89 => 70,
        89..93 => 80,
        93.. => 90,
    }
}

/// Sums over blobs of one container, for one copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageCount {
    /// Plain bytes that the map refers to.
    pub live_bytes: u64,
    /// Stored bytes of mostly dead blobs, less their live bytes: what relocating them frees.
    pub garbage_bytes: u64,
}

impl std::ops::AddAssign for GarbageCount {
    fn add_assign(&mut self, other: Self) {
        self.live_bytes += other.live_bytes;
        self.garbage_bytes += other.garbage_bytes;
    }
}
