//! The log service: hands out entries by name, also of a replica that does not run because it waits for some
//! itself, and states (`state_source`).

use std::sync::Weak;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Instant, Knob};
use hedgerow_net::{Caller, Message, Refusal, RefusalCode, Service};
use hedgerow_protocol::{
    CodecError, Envelope as _, LOG_FETCH_ENTRIES_MAX, LogFetch, LogFetched, decode, encode,
};

use super::supervisor::Supervisor;
use crate::log::storage::{Log, READ_BYTES_MAX};
use crate::raft_types::StateFetch;

/// The log stores of one node.
pub(crate) struct LogService(pub(crate) Weak<Supervisor>);

impl Service for LogService {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let supervisor = self.0.clone();
        Box::pin(async move {
            let malformed =
                |error: CodecError| Refusal::new(RefusalCode::Malformed, error.to_string());
            let supervisor = supervisor
                .upgrade()
                .ok_or_else(|| Refusal::new(RefusalCode::Stopping, "the node stops"))?;
            if request.head.starts_with(&StateFetch::KIND.to_le_bytes()) {
                let request = decode(&request.head).map_err(malformed)?;
                let fetched = supervisor.serve_state(request).await?;
                return Ok(Message::new(encode(&fetched), Bytes::new()));
            }
            let request = decode::<LogFetch>(&request.head).map_err(malformed)?;
            if request.wanted.len() > LOG_FETCH_ENTRIES_MAX {
                let text = format!("more than {LOG_FETCH_ENTRIES_MAX} entries");
                return Err(Refusal::new(RefusalCode::Malformed, text));
            }
            let group = request.group;
            let log = supervisor.log(group).ok_or_else(|| {
                Refusal::new(RefusalCode::NotHere, format!("no log of {group} here"))
            })?;
            let runs = supervisor.host.running(group).is_some();
            drop(supervisor);
            let fetched = fetch(&log, runs, request).await;
            Ok(Message::new(encode(&fetched), Bytes::new()))
        })
    }
}

async fn fetch(log: &Log, runs: bool, request: LogFetch) -> LogFetched {
    let mut fetched = LogFetched {
        held: Vec::new(),
        complete: true,
        runs,
    };
    let mut bytes = 0;
    for name in request.wanted {
        if bytes >= Knob::LogReadBytes.of(READ_BYTES_MAX) {
            fetched.complete = false;
            break;
        }
        if let Some(payload) = log.payload(&name).await {
            bytes += payload.len();
            fetched.held.push((name, payload));
        }
    }
    fetched
}
