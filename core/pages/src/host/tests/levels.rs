//! Replicas of different builds in one group: who does not know what the group has committed to stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::HaltReason;

use super::world::{Cluster, Node, PATIENCE, Registers};
use crate::{Machine, StateError, Update, View};

/// [`Registers`] of a build that knows feature levels up to this one; `level` holds the group's.
struct Build(u64);

impl Machine for Build {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        let before = Registers.apply(state, index, batch)?;
        self.check_level(state)?;
        Ok(before)
    }

    fn check_level(&self, state: &dyn View) -> Result<(), StateError> {
        let level = state.get(b"level")?.unwrap_or_default();
        let level: u64 = String::from_utf8(level).unwrap().parse().unwrap_or(1);
        let too_old = || StateError::BuildTooOld(format!("level {level}"));
        (level <= self.0).then_some(()).ok_or_else(too_old)
    }
}

/// Three nodes, the last of an older build.
async fn mixed(seed: u64) -> Cluster {
    let mut cluster = Cluster::blank(3, seed).await;
    for (node, knows) in cluster.nodes.iter_mut().zip([2, 2, 1]) {
        node.machine = Arc::new(Build(knows));
    }
    cluster.found().await;
    cluster
}

async fn stops_as_too_old(node: &Node) {
    let wait = async {
        while node.halted().is_none() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let stopped = tokio::time::timeout(PATIENCE, wait).await;
    stopped.expect("it meets the level");
    let halted = node.halted();
    assert!(
        matches!(halted, Some(HaltReason::BuildTooOld(_))),
        "{halted:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_older_build_stops_over_a_level_until_it_is_upgraded() {
    let mut cluster = mixed(31).await;
    cluster.write("a", "1").await;
    assert_eq!(cluster.nodes[2].halted(), None);
    cluster.write("level", "2").await;
    stops_as_too_old(&cluster.nodes[2]).await;
    // The log brings it to the same place at every start.
    cluster.nodes[2].power_cut().await;
    cluster.nodes[2].start().await;
    cluster.write("b", "2").await;
    stops_as_too_old(&cluster.nodes[2]).await;

    cluster.nodes[2].power_cut().await;
    cluster.nodes[2].machine = Arc::new(Build(2));
    cluster.nodes[2].start().await;
    let pairs = [("a", "1"), ("b", "2"), ("level", "2")];
    let model = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
    cluster.converge(&BTreeMap::from(model)).await;
    assert_eq!(cluster.nodes[2].halted(), None);

    // What was committed cannot be taken back by an older build.
    cluster.nodes[0].stop().await;
    cluster.nodes[0].machine = Arc::new(Build(1));
    cluster.nodes[0].start().await;
    stops_as_too_old(&cluster.nodes[0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_older_build_takes_no_snapshot_of_a_level_that_it_does_not_know() {
    let mut cluster = mixed(32).await;
    cluster.write("a", "1").await;
    cluster.nodes[2].power_cut().await;
    cluster.write("level", "2").await;
    for number in 0..200 {
        cluster.write("b", &number.to_string()).await;
    }
    cluster.nodes[2].start().await;
    stops_as_too_old(&cluster.nodes[2]).await;
    let contents = cluster.nodes[2].contents().await;
    assert!(!contents.contains_key("level"), "{contents:?}");
}
