//! How soon a shard's leader collects a free name, and tells its store.

use super::*;

/// When, within five seconds of an overwrite of `blocks` blocks, the store has had its next hint.
/// The overwrite comes `offset_ms` after a round.
async fn delay_ms(blocks: u32, offset_ms: u64) -> u64 {
    let cluster = Cluster::start().await;
    cluster.seconds(4).await;
    let (grant, container, group) = cluster.attached().await;
    cluster.env.sleep(Duration::from_millis(offset_ms)).await;
    cluster.overwritten_by(blocks, &grant, container).await;
    let replica = cluster.replicas.replica(group).unwrap();
    let free_names = |view: &dyn crate::state::View, _| {
        crate::shard::work::collectable(view, &mut Vec::new()).map(|commands| commands.len())
    };
    let mut hints = 0;
    for waited_ms in (0..5000).step_by(10) {
        let now = cluster.store.hints.load(Ordering::Relaxed);
        match read_local(&replica, free_names).await.unwrap() {
            0 if now > hints => return waited_ms,
            0 => {}
            _ => hints = now,
        }
        cluster.env.sleep(Duration::from_millis(10)).await;
    }
    panic!("the store was not told");
}

#[tokio::test(start_paused = true)]
async fn a_large_blob_is_collected_and_announced_without_waiting_for_a_round() {
    let (mut large, mut small) = (0, 0);
    for offset_ms in [100, 400, 700] {
        large = large.max(delay_ms(128, offset_ms).await);
        small = small.max(delay_ms(8, offset_ms).await);
    }
    assert!(large <= 200 && small > 500, "{large} ms and {small} ms");
}
