//! What a sole holder does while it waits for the root to share its disk.

use futures_util::future::join;
use hedgerow_protocol::{AttachMode, Attachment, PathCommand};

use super::*;
use crate::io::{Comparison, WriteRequest};

impl Other {
    pub(super) fn apply_if(&self, commit: &Commit) -> ShardOutcome {
        self.with(|state| state.applied.push("commit if".into()));
        self.apply_data(commit)
    }

    pub(super) fn grant_shared(&self, command: &PathCommand) -> RootOutcome {
        let PathCommand::AttachAs { session, nonce, .. } = *command else {
            panic!("not asked here: {command:?}");
        };
        let RootOutcome::Granted(mut grant) = self.grant() else {
            panic!("the disk has no history");
        };
        let writer = grant.writer;
        grant.disk.policy.clustered = true;
        grant.disk.attachments = vec![Attachment {
            session,
            nonce,
            writer,
        }];
        RootOutcome::Granted(grant)
    }
}

/// Shares `disk`, and runs `meanwhile` from a moment at which the root's answer is outstanding.
async fn share(stage: &Stage, disk: &VirtualDisk, meanwhile: impl Future<Output = ()>) {
    stage.other.with(|state| state.mute_root = true);
    let waiting = async {
        stage.env.sleep(Duration::from_millis(100)).await;
        stage.other.with(|state| state.mute_root = false);
        assert!(disk.replacement().is_none());
        meanwhile.await;
    };
    let (shared, ()) = join(stage.proxy.change_mode(disk, AttachMode::Shared), waiting).await;
    assert_eq!((shared, disk.latest().mode()), (Ok(()), AttachMode::Shared));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_has_asked_to_share_reads_through_the_shard() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    let look_ups_of_a_read = async || {
        let before = stage.other.with(|state| state.look_ups);
        stage.read(&disk).await;
        stage.other.with(|state| state.look_ups) - before
    };
    assert_eq!(
        [look_ups_of_a_read().await, look_ups_of_a_read().await],
        [1, 0]
    );
    share(&stage, &disk, async {
        assert_eq!(look_ups_of_a_read().await, 1)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_compare_and_write_that_waited_for_the_sharing_commits_conditionally() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    let swapping = async {
        let comparison = Comparison::new(vec![7; 4096].into());
        let swap = WriteRequest::compared(0, vec![8; 4096].into(), comparison);
        let swapped = stage.proxy.change(&disk, swap, OperationTag(1)).await;
        assert_eq!(swapped, Ok(()));
    };
    share(&stage, &disk, swapping).await;
    let applied = stage.other.with(|state| state.applied.clone());
    assert!(applied.contains(&"commit if".to_owned()), "{applied:?}");
}
