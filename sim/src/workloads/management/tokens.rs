//! An administrator creates and revokes tokens.
//!
//! Oracle `tokens`: a token authenticates from the answer to its creation until its revocation, and
//! never afterwards, at any node, even when a delayed copy of its creation reaches the root, or
//! the request is repeated.

use hedgerow_protocol::{
    AccessReply, AccessRequest, AdminRequest, CreateToken, Extensions, RecordTable, Role,
    Sha256Hash, TokenGrant,
};

use super::caller::Caller;
use super::records::DelayedCopy;
use crate::plan::streams::any;

const ORACLE: &str = "tokens";
/// Tokens that are never revoked, and must outlive the revocations of the others.
const KEPT_MAX: usize = 3;

fn hash(id: u64) -> Sha256Hash {
    Sha256Hash::of(&id.to_le_bytes())
}

/// Returns the ids of the revoked tokens.
pub(super) async fn work(caller: &Caller) -> Vec<u64> {
    let (mut random, mut revoked) = (caller.random("tokens", 0), Vec::new());
    let (is_wide, mut kept) = (caller.cluster.plan().wide_draws, Vec::new());
    while caller.next_step(&mut random).await {
        let id = caller.nonce();
        let name = format!("token-{id:x}");
        let create = AccessRequest::CreateToken(CreateToken {
            name: name.clone(),
            id,
            hash: hash(id),
            grant: TokenGrant::Operator,
            lifetime_seconds: None,
            replace: false,
            extensions: Extensions::default(),
        });
        if let Err(refusal) = caller.access(create.clone()).await {
            caller.fail(
                ORACLE,
                format!(
                    "creating the token {name} was refused, though the name is free: {refusal:?}"
                ),
            );
        }
        let copy = DelayedCopy::of(caller, RecordTable::TOKENS, &name).await;
        if !authenticates(caller, id).await {
            caller.fail(
                ORACLE,
                format!("the new token {id:x} does not authenticate"),
            );
        }
        if is_wide && kept.len() < KEPT_MAX && random.chance(1, 3) {
            kept.push(id);
            continue;
        }
        caller.next_step(&mut random).await;
        if let Err(refusal) = caller.access(AccessRequest::RevokeToken { name, id }).await {
            caller.fail(
                ORACLE,
                format!("revoking the token {id:x} was refused: {refusal:?}"),
            );
        }
        revoked.push(id);
        if let Some(copy) = copy {
            copy.deliver(caller).await;
        }
        caller.call(Role::Admin, AdminRequest::Access(create)).await;
        check(caller, &[id, revoked[random.index(revoked.len())]]).await;
        if let Some(id) = any(&mut random, kept.iter())
            && !authenticates(caller, id).await
        {
            let text =
                format!("the token {id:x} no longer authenticates, though it was not revoked");
            caller.fail(ORACLE, text);
        }
    }
    revoked
}

async fn authenticates(caller: &Caller, id: u64) -> bool {
    let answer = caller.access(AccessRequest::Authenticate(hash(id))).await;
    matches!(answer, Ok(AccessReply::Token(_)))
}

pub(super) async fn check(caller: &Caller, revoked: &[u64]) {
    for id in revoked {
        if authenticates(caller, *id).await {
            caller.fail(
                ORACLE,
                format!("the revoked token {id:x} still authenticates"),
            );
        }
    }
}
