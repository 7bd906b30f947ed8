//! The size of a new block disk's containers.
//!
//! A log drains each container by itself, so fewer containers give larger blobs. A container is also
//! the unit of placement and rebuild, so it stays small beside the pools.

use hedgerow_protocol::{DEFAULT_CONTAINER_BYTES, Topology};

/// A container is at most this fraction of its disk, and of the smallest pool.
const CONTAINERS: u64 = 64;
const CONTAINER_BYTES_MAX: u64 = 16 << 30;

pub(super) fn of_disk(size_bytes: u64, topology: &Topology) -> u64 {
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let pools = keepers.flat_map(|node| &node.stores);
    let smallest = pools.map(|pool| pool.capacity_bytes).min();
    choose(size_bytes, smallest.unwrap_or(0))
}

fn choose(size_bytes: u64, smallest_pool_bytes: u64) -> u64 {
    let most = size_bytes.min(smallest_pool_bytes) / CONTAINERS;
    1 << most
        .clamp(DEFAULT_CONTAINER_BYTES, CONTAINER_BYTES_MAX)
        .ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_grow_with_the_disk_and_the_pools_in_powers_of_two() {
        let gib = |size: u64, pool: u64| choose(size << 30, pool << 30) >> 30;
        assert_eq!(
            [1, 127, 128, 1000, 1024, 1 << 20].map(|size| gib(size, 8000)),
            [1, 1, 2, 8, 16, 16]
        );
        assert_eq!([0, 100, 300].map(|pool| gib(1024, pool)), [1, 1, 4]);
    }
}
