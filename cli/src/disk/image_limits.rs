//! [`ImageLimits`]: how much an import may decode and store. Pure.

use anyhow::ensure;
use hedgerow_env::ByteCount;

/// Left free in the temporary directory, which other programs need too.
const TEMPORARY_RESERVE_BYTES: u64 = 64 << 20;

/// What one import must stay within.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImageLimits {
    /// Of a decoded image, holes included. A small file can expand to any size.
    pub(super) size_bytes: u64,
    /// The data that the cluster has room for, if that is known.
    pub(super) room_bytes: Option<u64>,
}

impl ImageLimits {
    pub(super) fn check_size(self, size_bytes: u64) -> anyhow::Result<()> {
        ensure!(
            size_bytes <= self.size_bytes,
            "it expands to more than {}: if that is right, raise --max-size",
            ByteCount(self.size_bytes)
        );
        Ok(())
    }

    pub(super) fn check_data(self, data_bytes: u64) -> anyhow::Result<()> {
        let room_bytes = self.room_bytes.unwrap_or(u64::MAX);
        ensure!(
            data_bytes <= room_bytes,
            "it holds more data than the {} that the cluster has room for",
            ByteCount(room_bytes)
        );
        Ok(())
    }

    /// Whether a temporary file of `data_bytes` is about to fill its file system.
    pub(super) fn fills_directory(data_bytes: u64, free_bytes: u64) -> bool {
        free_bytes < TEMPORARY_RESERVE_BYTES.min(data_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_may_reach_each_limit_but_not_pass_it() {
        let limits = ImageLimits {
            size_bytes: 100,
            room_bytes: Some(10),
        };
        assert!(limits.check_size(100).is_ok() && limits.check_size(101).is_err());
        assert!(limits.check_data(10).is_ok() && limits.check_data(11).is_err());
        assert!(ImageLimits::fills_directory(1 << 30, 1 << 20));
        assert!(!ImageLimits::fills_directory(1 << 10, 1 << 20));
        assert!(!ImageLimits::fills_directory(1 << 40, 1 << 30));
    }
}
