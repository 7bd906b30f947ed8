//! Helpers of `hedgerow-env` that need a runtime to be tested.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use hedgerow_env::{Detachable, Timeslice};

use crate::testing::MemoryNetwork;

#[tokio::test(start_paused = true)]
async fn work_that_is_dropped_half_way_still_ends() {
    let env = MemoryNetwork::new(1).env();
    let (pause, (done, ended)) = (
        env.sleep(Duration::from_secs(2)),
        tokio::sync::oneshot::channel(),
    );
    let work = Box::pin(async move {
        pause.await;
        done.send(())
    });
    let work = Detachable::new(env.clone(), "test", work);
    assert!(env.timeout(Duration::from_secs(1), work).await.is_err());
    assert_eq!(ended.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn another_task_runs_when_a_timeslice_is_used_up_and_not_before() {
    let env = MemoryNetwork::new(1).env();
    let (done, (tell, seen)) = (
        Arc::new(AtomicUsize::new(0)),
        tokio::sync::oneshot::channel(),
    );
    let (own, steps) = (env.clone(), Arc::clone(&done));
    env.spawn("background", async move {
        own.spawn(
            "client",
            async move { tell.send(done.load(Relaxed)).unwrap() },
        );
        let mut slice = Timeslice::new(&own);
        for _ in 0..100 {
            steps.fetch_add(1, Relaxed);
            slice.spend(50).await;
        }
    });
    assert_eq!(seen.await, Ok(4));
}
