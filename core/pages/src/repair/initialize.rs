//! The first entry of a group, where somebody was elected who never told it.
//!
//! A founding member may be elected and be lost for good before his first entry reaches anybody. The others have voted then,
//! and have no log; openraft begins none beside a vote, and so nobody could be elected ever again.
//!
//! Invariant: the entry is the same at all members, and every vote stands. A member that is blank because the group went on
//! without it is one of too few to elect anybody.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_env::event;
use hedgerow_protocol::{GroupMember, MemberId};
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;

use super::supervisor::Supervisor;
use crate::raft::host::stop;
use crate::raft::host_config::HostError;
use crate::raft::replica::Replica;
use crate::raft_types::{Entry, LogId, Membership};

impl Supervisor {
    /// Has `replica`, which has voted and has no log, begin the group with these members.
    pub(crate) async fn begin_beside_vote(
        self: &Arc<Self>,
        replica: Arc<Replica>,
        members: BTreeMap<MemberId, GroupMember>,
    ) -> Result<Arc<Replica>, HostError> {
        let (group, me, log) = (replica.group, replica.me.clone(), Arc::clone(&replica.log));
        event!(
            self.env,
            Info,
            "raft",
            "{group} {}: nobody who was voted for has told anything; the group begins here",
            me.member
        );
        self.host.all_running().remove(&group);
        stop(replica).await;
        // It ran on after it was found blank, and a leader may have told it meanwhile.
        let is_blank = log.core().last().is_none();
        if is_blank {
            let payload = EntryPayload::Membership(Membership::from(members));
            let first = Entry::new(LogId::new_term_index(0, 0), payload);
            let begun = log.begin(first).await;
            begun.map_err(|error| HostError::Journal(error.to_string()))?;
        } else {
            // What a replica begins with counts as durable.
            let settled = log.settled().await;
            settled.map_err(|error| HostError::Journal(error.to_string()))?;
        }
        self.run(group, me, log).await
    }
}
