//! [`ShareVisitor`]: finds the detached shares that are not settled.

use std::sync::Arc;

use hedgerow_env::{BoxFuture, VirtualDiskId};
use hedgerow_pages::View;
use hedgerow_pages::root::has_shares;
use hedgerow_protocol::{RootAnswer, RootQuery, ShareQuery, ShareStatus};

use super::NAMES;
use crate::control::ControlSlot;
use crate::holding::{Names, Visited, Visitor};

pub(crate) struct ShareVisitor {
    control: Arc<dyn ControlSlot>,
}

impl ShareVisitor {
    pub(crate) fn new(control: Arc<dyn ControlSlot>) -> Self {
        Self { control }
    }
}

impl Visitor for ShareVisitor {
    const NAMES: Names = NAMES;
    type Due = ShareStatus;

    fn is_needed(view: &dyn View) -> bool {
        has_shares(view).unwrap_or(false)
    }

    fn question(&mut self) -> Option<RootQuery> {
        Some(RootQuery::Shares(ShareQuery::Unsettled))
    }

    fn due(answer: RootAnswer) -> Vec<ShareStatus> {
        match answer {
            RootAnswer::Shares(shares) => shares,
            _ => Vec::new(),
        }
    }

    fn id_and_name(share: &ShareStatus) -> (VirtualDiskId, &str) {
        (share.disk, &share.name)
    }

    fn take_turns(&mut self, due: &mut [ShareStatus], visited: &Visited) {
        due.sort_by_key(|share| visited.get(&share.disk).copied());
    }

    fn visit(&self, share: &ShareStatus) -> Option<BoxFuture<'static, Result<(), String>>> {
        let (control, disk, name) = (self.control.control()?, share.disk, share.name.clone());
        Some(Box::pin(
            async move { control.visit_share(disk, &name).await },
        ))
    }
}
