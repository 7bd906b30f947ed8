//! What the simulator drives to extremes of what nodes say to each other: windows, time-outs, rates.
//!
//! Invariants: the usual figures are those of [`RpcConfig`] and [`HBlockConfig`]; a cluster whose nodes all
//! have any choice of these figures serves its clients, and recovers in time. Every figure of RPC is among
//! them: a new one does not compile before it has its extremes.

use std::time::Duration;

use hedgerow_hblock::{FeedConfig, HBlockConfig};
use hedgerow_net::{RpcConfig, VersionRange};

use crate::config::knobs::knobs;

knobs! { pub struct RpcKnobs:
    /// Bytes of the largest message. The least holds the largest blob with its head, and what a replica sends at once.
    message_bytes: u32 = [5 << 18, 8 << 20, 8 << 20];
    /// Requests that may wait for their answer on one connection. Each group of a node has some under way.
    outstanding_requests: u32 = [8, 512, 512];
    /// Bytes that may wait to be written on one connection, in largest messages.
    outstanding_messages: u32 = [1, 4, 4];
    /// Requests of one connection that are served at a time.
    served_requests: u32 = [8, 256, 256];
    /// Their bytes, in largest messages.
    served_messages: u32 = [1, 8, 8];
    /// Connections that a node accepts: a few for each of the others.
    accepted_connections: u32 = [64, 1_024, 1_024];
    /// Milliseconds that opening a stream may take.
    connect_ms: u64 = [250, 1_000, 2_500];
    /// Milliseconds that a handshake may take.
    handshake_ms: u64 = [200, 700, 2_000];
    /// Milliseconds from one ping to the next.
    keep_alive_ms: u64 = [250, 1_000, 2_000];
    /// After so many of these without a word a connection is closed.
    silent_intervals: u32 = [2, 4, 4];
    /// Milliseconds after which a connection without calls is closed.
    idle_ms: u64 = [1_000, 30_000, 300_000];
    /// Milliseconds of the first pause after a failed connection.
    back_off_first_ms: u64 = [2, 20, 200];
    /// Milliseconds of the longest such pause.
    back_off_limit_ms: u64 = [200, 1_000, 4_000];
    /// Milliseconds that requests have to finish when a node stops.
    drain_ms: u64 = [0, 500, 3_000];
    /// Milliseconds that a request waits for room before it is refused as busy.
    room_wait_ms: u64 = [10, 200, 1_000];
    /// Milliseconds for which a blob is offered to a slow member.
    forward_ms: u64 = [500, 2_000, 10_000];
    /// Milliseconds for one question of a store to a shard.
    shard_ms: u64 = [500, 3_000, 6_000];
    /// Milliseconds for one fetch of a blob.
    fetch_ms: u64 = [300, 2_000, 8_000];
    /// Rate of all fetches of a node. The least brings back in a few seconds what a simulated disk holds.
    fetch_bytes_per_second: u64 = [1 << 20, 64 << 20, 64 << 20];
    /// Milliseconds for which a blob that a store lacks may still be on its way from its writer.
    patience_ms: u64 = [0, 500, 3_000];
    /// Milliseconds of the longest pause between two looks at a feed.
    feed_pause_ms: u64 = [200, 1_000, 5_000];
    /// Milliseconds of the longest pause after a fetch or confirmation that failed.
    feed_retry_ms: u64 = [500, 10_000, 20_000];
}

impl RpcKnobs {
    /// Whether nodes can run with these figures.
    ///
    /// # Errors
    /// What is wrong, and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        self.check_each()?;
        let rpc = self.rpc(VersionRange::SPOKEN);
        rpc.validate().map_err(|error| error.to_string())
    }

    pub(crate) fn rpc(&self, versions: VersionRange) -> RpcConfig {
        let keep_alive_interval = Duration::from_millis(self.keep_alive_ms);
        RpcConfig {
            versions,
            maximum_message_bytes: self.message_bytes.into(),
            outstanding_requests: self.outstanding_requests,
            outstanding_bytes: self.outstanding_messages * self.message_bytes,
            served_requests: self.served_requests,
            served_bytes: self.served_messages * self.message_bytes,
            accepted_connections: self.accepted_connections,
            connect_timeout: Duration::from_millis(self.connect_ms),
            handshake_timeout: Duration::from_millis(self.handshake_ms),
            keep_alive_interval,
            keep_alive_timeout: keep_alive_interval * self.silent_intervals,
            idle_limit: Duration::from_millis(self.idle_ms),
            back_off_first: Duration::from_millis(self.back_off_first_ms),
            back_off_limit: Duration::from_millis(self.back_off_limit_ms),
            drain_limit: Duration::from_millis(self.drain_ms),
        }
    }

    pub(crate) fn hblock(&self, config: HBlockConfig) -> HBlockConfig {
        HBlockConfig {
            room_wait: Duration::from_millis(self.room_wait_ms),
            forward_limit: Duration::from_millis(self.forward_ms),
            shard_timeout: Duration::from_millis(self.shard_ms),
            fetch_timeout: Duration::from_millis(self.fetch_ms),
            fetch_bytes_per_second: self.fetch_bytes_per_second,
            drain_limit: Duration::from_millis(self.drain_ms),
            feed: FeedConfig {
                patience: Duration::from_millis(self.patience_ms),
                idle_pause: Duration::from_millis(self.feed_pause_ms),
                retry_limit: Duration::from_millis(self.feed_retry_ms),
                ..config.feed
            },
            ..config
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;

    use super::*;
    use crate::StoreScale;

    #[test]
    fn the_usual_figures_change_nothing() {
        let rpc = RpcKnobs::USUAL.rpc(VersionRange::SPOKEN);
        assert_eq!(rpc, RpcConfig::default());
        let hblock = StoreScale::Simulation.hblock();
        assert_eq!(RpcKnobs::USUAL.hblock(hblock.clone()), hblock);
        assert_eq!(RpcKnobs::chosen(|| 1), RpcKnobs::USUAL);
    }

    #[test]
    fn every_choice_is_a_configuration_that_nodes_take() {
        for seed in 0..2_000 {
            let mut random = Random::from_seed(seed);
            assert_eq!(RpcKnobs::chosen(|| random.index(3)).check(), Ok(()));
        }
    }

    #[test]
    fn nonsense_is_refused_by_name() {
        let traffic = RpcKnobs {
            served_requests: 0,
            ..RpcKnobs::USUAL
        };
        let problem = "served_requests: 0 is not within 8 to 256";
        assert_eq!(traffic.check(), Err(problem.to_owned()));
    }
}
