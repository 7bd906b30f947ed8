//! What a proxy does when its lease has ended, and what it says then: the simulator judges by that.

use hedgerow_env::{EnvParts, Events, Level};
use hedgerow_net::testing::TestParts;

use super::*;

/// What was logged as an error.
#[derive(Default)]
struct Errors(Mutex<Vec<String>>);

impl Events for Errors {
    fn enabled(&self, level: Level) -> bool {
        level == Level::Error
    }

    fn emit(&self, _level: Level, _component: &'static str, message: std::fmt::Arguments<'_>) {
        self.0.lock().unwrap().push(message.to_string());
    }
}

/// From half a second after an attach on the root is silent for so long, and then refuses renewals.
async fn complains_after(silence_ms: u64) -> bool {
    let errors = Arc::new(Errors::default());
    let env = Env::new(EnvParts {
        events: errors.clone(),
        ..TestParts::with_network(Arc::new(MemoryNetwork::new(3)))
    });
    let stage = Stage::set_in(env).await;
    let disk = stage.attach().await;
    stage.env.sleep(Duration::from_millis(500)).await;
    stage.other.with(|state| state.mute_root = true);
    stage.env.sleep(Duration::from_millis(silence_ms)).await;
    stage.other.with(|state| {
        state.mute_root = false;
        state.lease_ended = true;
    });
    stage.env.sleep(Duration::from_millis(700)).await;
    assert!(disk.is_lost(), "the refusal was heard");
    let said = errors.0.lock().unwrap();
    said.iter().any(|text| text.contains("while it stood"))
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_lease_is_judged_by_when_it_is_heard_of() {
    assert!(complains_after(0).await);
    // A renewal begins at 3 s, the lease runs out at 4 s, and the second attempt is refused at 4.5 s.
    assert!(!complains_after(3_700).await);
}

#[tokio::test(start_paused = true)]
async fn a_disk_whose_lease_was_ended_is_read_no_more() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.read(&disk).await;
    stage.other.with(|state| state.lease_ended = true);
    stage.seconds(2).await;
    let answer = disk.read(0, 4096).await;
    assert!(matches!(answer, Err(IoError::Fenced)), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cached_read_that_outlasts_its_lease_asks_the_shard() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    // Nothing renews the lease, which ends at 4 s.
    stage.other.with(|state| state.mute_root = true);
    stage.read(&disk).await;
    let look_ups = || stage.other.with(|state| state.look_ups);
    let before = look_ups();
    stage.read(&disk).await;
    assert_eq!(look_ups(), before, "the cache answers");

    // This one begins at 3.7 s and has its bytes at 4.3 s.
    stage.env.sleep(Duration::from_millis(1_700)).await;
    let delay = Duration::from_millis(600);
    stage.other.with(|state| state.store_delay = delay);
    stage.read(&disk).await;
    assert_eq!(look_ups(), before + 1);
}

/// Lets an attach reach the root, and does not wait for the answer.
async fn attach_in_vain(stage: &Stage) {
    let attaching = stage.proxy.attach("demo");
    let given_up = stage.env.timeout(Duration::from_millis(5), attaching).await;
    assert!(given_up.is_err(), "the root takes 10 ms");
}

#[tokio::test(start_paused = true)]
async fn a_grant_in_doubt_is_not_forgotten_when_an_earlier_one_is_given_back() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.slow_root = true);
    attach_in_vain(&stage).await;
    while !stage.other.with(|state| state.detached) {
        stage.env.sleep(Duration::from_millis(1)).await;
    }
    // The answer to that release is still on its way.
    stage.other.with(|state| state.detached = false);
    attach_in_vain(&stage).await;
    stage.seconds(5).await;
    assert!(stage.other.with(|state| state.detached));
}

#[tokio::test(start_paused = true)]
async fn a_grant_in_doubt_is_not_forgotten_when_a_lost_attachment_is_released() {
    let stage = Stage::set().await;
    let lost = stage.attach().await;
    lost.lose("a shard knows a newer generation");
    stage.other.with(|state| state.slow_root = true);
    attach_in_vain(&stage).await;
    stage.proxy.detach(&lost).await.unwrap();
    stage.other.with(|state| state.detached = false);
    stage.seconds(5).await;
    assert!(stage.other.with(|state| state.detached));
}
