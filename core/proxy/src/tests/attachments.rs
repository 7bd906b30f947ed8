//! Attaching, clearing and releasing a disk.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_disk_is_detached_only_when_every_container_of_it_is_fenced() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.unfenceable.insert(7));
    let disk = stage.attach().await;
    stage.seconds(1).await;
    assert_eq!(stage.other.with(|state| state.fenced.clone()), [0].into());

    let (proxy, detaching) = (stage.proxy.clone(), disk.clone());
    let ended = Arc::new(Mutex::new(None));
    let told = Arc::clone(&ended);
    stage.env.spawn("detach", async move {
        let result = proxy.detach(&detaching).await;
        *told.lock().unwrap() = Some(result);
    });
    stage.seconds(3).await;
    assert_eq!(*ended.lock().unwrap(), None, "a container is not fenced");
    assert!(!stage.other.with(|state| state.detached));

    stage.other.with(|state| state.unfenceable.clear());
    stage.seconds(2).await;
    assert_eq!(*ended.lock().unwrap(), Some(Ok(())));
    assert!(stage.other.with(|state| state.detached));
    assert_eq!(
        stage.other.with(|state| state.fenced.clone()),
        [0, 7].into()
    );
}

/// No later commit carries the mark, and the round that tells those of idle containers comes too late.
#[tokio::test(start_paused = true)]
async fn a_detach_tells_the_shard_that_the_last_write_is_settled() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    assert!(stage.other.with(|state| state.marks.is_empty()));
    stage.proxy.detach(&disk).await.unwrap();
    assert_eq!(stage.other.with(|state| state.marks.clone()), [Sequence(2)]);
}

#[tokio::test(start_paused = true)]
async fn two_attaches_at_once_share_one_attachment() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.slow_root = true);
    let (one, other) = futures_util::future::join(stage.attach(), stage.attach()).await;
    assert!(!one.is_lost() && !other.is_lost());
    assert_eq!(one.writer(), other.writer());
}

/// One lease covers all disks of a proxy: what the root did not answer would stand as long as it holds
/// any other disk.
#[tokio::test(start_paused = true)]
async fn a_release_without_an_answer_is_asked_for_again() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.seconds(1).await;
    stage.other.with(|state| state.mute_root = true);
    assert!(stage.proxy.detach(&disk).await.is_err());
    assert!(!stage.other.with(|state| state.detached));
    stage.other.with(|state| state.mute_root = false);
    stage.seconds(15).await;
    assert!(stage.other.with(|state| state.detached));
}

#[tokio::test(start_paused = true)]
async fn a_grant_without_an_answer_is_given_back() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.mute_root = true);
    assert!(stage.proxy.attach("demo").await.is_err());
    stage.other.with(|state| state.mute_root = false);
    stage.seconds(25).await;
    assert!(stage.other.with(|state| state.detached));
    assert!(stage.proxy.attached().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_nobody_waits_for_any_more_is_given_back() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.mute_root = true);
    let attaching = stage.proxy.attach("demo");
    let given_up = stage.env.timeout(Duration::from_secs(2), attaching).await;
    assert!(given_up.is_err(), "dropped while the root is asked");
    stage.other.with(|state| state.mute_root = false);
    stage.seconds(25).await;
    assert!(stage.other.with(|state| state.detached));
}

/// Two containers exist of a disk that had, before it was cut to 1 MiB, a million of them.
#[tokio::test(start_paused = true)]
async fn clearing_touches_the_containers_that_exist_and_no_others() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    let range = (1 << 20) - 4096..1 << 40;
    disk.clear(range, OperationTag(1)).await.unwrap();
    let holes = stage.other.with(|state| state.holes.clone());
    assert_eq!(holes, [(0, 2040, 8), (7, 0, 2048)]);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_cannot_be_fenced_everywhere_stays_attached() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.unfenceable.insert(7));
    let disk = stage.attach().await;
    assert!(stage.proxy.detach(&disk).await.is_err());
    assert!(!disk.is_lost() && !stage.other.with(|state| state.detached));
}
