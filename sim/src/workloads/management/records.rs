//! Delayed copies of the commands that create management records, and an administrator who creates
//! and deletes classes of service.
//!
//! Oracle `records`: a deleted class stays deleted, even when such a copy reaches the root.

use hedgerow_protocol::{
    AdminRequest, ClassEdit, RecordChange, RecordQuery, RecordTable, Role, RootAnswer, RootCommand,
    RootQuery, TenancyReply, TenancyRequest,
};

use super::caller::Caller;
use crate::cluster::requests::ask;
use crate::view::asking::{ASK_TIMEOUT, on_node};

/// The command that stored a record, as the network might deliver it again.
pub(super) struct DelayedCopy(RecordChange);

impl DelayedCopy {
    /// Of the record `name`, which has just been created; `None` if the root does not answer.
    pub(super) async fn of(caller: &Caller, table: RecordTable, name: &str) -> Option<Self> {
        let node = caller.console.any_node()?;
        let (groups, from) = (node.groups().clone(), name.as_bytes().to_vec());
        let query = RootQuery::Records(RecordQuery {
            table,
            from,
            limit: 1,
        });
        let asking = async move { groups.root_query(query, ASK_TIMEOUT).await.ok() };
        let RootAnswer::Records(page) = on_node(caller.cluster.world(), &node, asking).await??
        else {
            return None;
        };
        let (key, row) = page
            .rows
            .into_iter()
            .find(|(key, _)| key == name.as_bytes())?;
        Some(Self(RecordChange {
            table,
            key,
            seen: page.absent_revision,
            nonce: row.nonce,
            value: Some(row.value),
        }))
    }

    pub(super) async fn deliver(self, caller: &Caller) {
        if let Some(node) = caller.console.any_node() {
            ask(
                caller.cluster.world(),
                &node,
                RootCommand::ChangeRecord(self.0),
            )
            .await;
        }
    }
}

pub(super) async fn work(caller: &Caller) {
    let mut random = caller.random("classes", 0);
    while caller.next_step(&mut random).await {
        let nonce = caller.nonce();
        let name = format!("class-{nonce:x}");
        let create = TenancyRequest::CreateClass {
            nonce,
            name: name.clone(),
            edit: ClassEdit::default(),
        };
        // A request without an answer may still be running, and create the class at any time.
        let Some(created) = caller
            .call(Role::Admin, AdminRequest::Tenancy(create))
            .await
        else {
            continue;
        };
        let copy = DelayedCopy::of(caller, RecordTable::CLASSES, &name).await;
        caller.next_step(&mut random).await;
        let delete = TenancyRequest::DeleteClass {
            name: name.clone(),
            nonce,
        };
        let deleted = caller.tenancy(Role::Admin, delete).await;
        if let Some(copy) = copy {
            copy.deliver(caller).await;
        }
        let listed = caller
            .tenancy(Role::Admin, TenancyRequest::ListClasses)
            .await;
        match created.and(deleted).and(listed) {
            Ok(TenancyReply::Classes(all)) if all.iter().all(|class| class.name != name) => {}
            other => caller.fail(
                "records",
                format!(
                    "the class of service {name} should be gone after its deletion, but the \
                     answer was {other:?}"
                ),
            ),
        }
    }
}
