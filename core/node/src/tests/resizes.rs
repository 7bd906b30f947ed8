//! Resizes of a disk that others change at the same time.

use std::sync::Arc;

use hedgerow_protocol::{AdminReply, AdminRequest, RootOutcome, RootRefusal};

use super::record;
use super::stage::{Stage, demo};
use crate::admin::{AdminParts, AdminService};

/// What an operator is told when the root answers the resize with `outcome`.
async fn told(stage: &Stage, request: AdminRequest, outcome: RootOutcome) -> AdminReply {
    stage.with(|state| state.resized = Some(outcome));
    let mut parts = AdminParts::new(stage.env.clone(), stage.rpc.clone(), stage.groups.clone());
    parts.proxy = Some(stage.proxy.clone());
    Arc::new(AdminService::new(parts))
        .reply(&hedgerow_protocol::Principal::local(), request)
        .await
}

/// The refusal may be that of a repeat: the first was applied, its answer lost, and the disk has grown since.
#[tokio::test(start_paused = true)]
async fn a_resize_that_finds_the_disk_changed_is_not_tried_again() {
    let stage = Stage::set().await;
    let request = AdminRequest::resize_disk(&demo(), 1 << 20);
    let changed = RootRefusal::Changed {
        size_bytes: 2 << 30,
        generation: demo().generation,
    };
    let reply = told(&stage, request, RootOutcome::Refused(changed)).await;
    assert!(matches!(reply, AdminReply::TryAgain(_)), "{reply:?}");
    assert_eq!(stage.with(|state| state.resizes), 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_cleared_of_another_disk_that_has_come_to_the_same_name() {
    for (disk, is_cleared) in [(demo(), true), (record(7, "demo"), false)] {
        let stage = Stage::set().await;
        let from_bytes = disk.size_bytes * 2;
        let request = AdminRequest::ResizeSeenDisk {
            disk: disk.disk,
            from_bytes,
            generation: disk.generation,
            size_bytes: disk.size_bytes,
        };
        let cut = RootOutcome::Resized {
            disk,
            cut_from_bytes: Some(from_bytes),
        };
        let reply = told(&stage, request, cut).await;
        assert!(stage.with(|state| state.grants > 0), "{reply:?}");
        assert_eq!(stage.with(|state| state.commits > 0), is_cleared);
        assert_eq!(matches!(reply, AdminReply::TryAgain(_)), !is_cleared);
        assert_eq!(stage.with(|state| state.holder), None);
    }
}

/// The first end could arrive during a second clearing, and let the disk grow and be written.
#[tokio::test(start_paused = true)]
async fn no_second_clearing_begins_while_the_end_of_the_first_is_unanswered() {
    let (stage, disk) = (Stage::set().await, demo());
    let from_bytes = disk.size_bytes * 2;
    let request = AdminRequest::ResizeSeenDisk {
        disk: disk.disk,
        from_bytes,
        generation: disk.generation,
        size_bytes: disk.size_bytes,
    };
    stage.with(|state| {
        state.delays_cut_done = true;
        state.resized = Some(RootOutcome::Resized {
            disk,
            cut_from_bytes: Some(from_bytes),
        });
    });
    let mut parts = AdminParts::new(stage.env.clone(), stage.rpc.clone(), stage.groups.clone());
    parts.proxy = Some(stage.proxy.clone());
    let (admin, principal) = (
        Arc::new(AdminService::new(parts)),
        hedgerow_protocol::Principal::local(),
    );
    let mut commits = Vec::new();
    for _ in 0..3 {
        let reply = admin.reply(&principal, request.clone()).await;
        assert!(matches!(reply, AdminReply::Working(_)), "{reply:?}");
        commits.push(stage.with(|state| state.commits));
    }
    assert!(commits[0] > 0 && commits[2] == commits[0], "{commits:?}");
}
