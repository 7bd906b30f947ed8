//! An administrator creates and revokes tokens.
//!
//! Oracle `tokens`: a token authenticates from the answer to its creation until its revocation, and
//! never afterwards, at any node, even when a delayed copy of its creation reaches the root.

use hedgerow_protocol::{
    AccessReply, AccessRequest, CreateToken, Extensions, RecordChange, RecordQuery, RecordTable,
    RootAnswer, RootCommand, RootQuery, Sha256Hash, TokenGrant,
};

use super::caller::Caller;
use crate::scenario::run::{ASK_TIMEOUT, ask, on_node};

const ORACLE: &str = "tokens";
/// Tokens take turns with so many names.
const NAMES: u64 = 3;

fn hash(id: u64) -> Sha256Hash {
    Sha256Hash::of(&id.to_le_bytes())
}

/// Returns the ids of the revoked tokens.
pub(super) async fn work(caller: &Caller) -> Vec<u64> {
    let (mut random, mut revoked) = (caller.random("tokens", 0), Vec::new());
    while caller.next_step(&mut random).await {
        let (name, id) = (format!("token-{}", random.below(NAMES)), caller.nonce());
        let create = CreateToken {
            name: name.clone(),
            id,
            hash: hash(id),
            grant: TokenGrant::Operator,
            lifetime_seconds: None,
            replace: false,
            extensions: Extensions::default(),
        };
        if let Err(refusal) = caller.access(AccessRequest::CreateToken(create)).await {
            caller.fail(ORACLE, format!("{name} is free, and refused: {refusal:?}"));
        }
        let copy = copy_of_creation(caller, &name).await;
        if !authenticates(caller, id).await {
            caller.fail(
                ORACLE,
                format!("the new token {id:x} does not authenticate"),
            );
        }
        caller.next_step(&mut random).await;
        if let Err(refusal) = caller.access(AccessRequest::RevokeToken { name, id }).await {
            caller.fail(ORACLE, format!("revoking {id:x}: {refusal:?}"));
        }
        revoked.push(id);
        if let (Some(copy), Some(node)) = (copy, caller.console.any_node()) {
            ask(
                caller.cluster.world(),
                &node,
                RootCommand::ChangeRecord(copy),
            )
            .await;
        }
        check(caller, &[id, revoked[random.index(revoked.len())]]).await;
    }
    revoked
}

/// The command that stored the token `name`, as the network might deliver it again.
async fn copy_of_creation(caller: &Caller, name: &str) -> Option<RecordChange> {
    let (node, table) = (caller.console.any_node()?, RecordTable::TOKENS);
    let (groups, from) = (node.groups().clone(), name.as_bytes().to_vec());
    let query = RootQuery::Records(RecordQuery {
        table,
        from,
        limit: 1,
    });
    let asking = async move { groups.root_query(query, ASK_TIMEOUT).await.ok() };
    let RootAnswer::Records(page) = on_node(caller.cluster.world(), &node, asking).await?? else {
        return None;
    };
    let (key, row) = page
        .rows
        .into_iter()
        .find(|(key, _)| key == name.as_bytes())?;
    Some(RecordChange {
        table,
        key,
        seen: page.absent_revision,
        nonce: row.nonce,
        value: Some(row.value),
    })
}

async fn authenticates(caller: &Caller, id: u64) -> bool {
    let answer = caller.access(AccessRequest::Authenticate(hash(id))).await;
    matches!(answer, Ok(AccessReply::Token(_)))
}

pub(super) async fn check(caller: &Caller, revoked: &[u64]) {
    for id in revoked {
        if authenticates(caller, *id).await {
            caller.fail(ORACLE, format!("the revoked token {id:x} authenticates"));
        }
    }
}
