//! Requests that need the answer of every metadata shard, which a node refuses during a split.

use std::time::Duration;

use hedgerow_admin::{AdminError, ErrorCode};

use crate::Caller;

/// The longest wait for a split to end.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(30);
const SPLIT_POLL: Duration = Duration::from_millis(250);

/// Sends `request`. If the cluster is unavailable, sends it once more when no shard is being split.
/// An outage of the root metadata group is reported without a wait.
pub(super) async fn retry_after_split<T, F>(
    caller: &Caller,
    request: impl Fn() -> F,
) -> Result<T, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let error = match request().await {
        Err(error) if error.code == ErrorCode::Unavailable => error,
        result => return result,
    };
    let deadline = caller.env.now() + SPLIT_TIMEOUT;
    loop {
        match caller.client.list_shards().await {
            Ok(shards) if shards.split.is_none() => return request().await,
            Ok(_) if caller.env.now() < deadline => caller.env.sleep(SPLIT_POLL).await,
            _ => return Err(error),
        }
    }
}
