//! [`AdminClient`]: sends a request to one node after another until one has an answer.
//!
//! Invariant: a request goes only over a connection whose protocol version knows it.
//! Does not: decide what a response means (`failover` does), or build requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hedgerow_env::{BoxFuture, Env};
use hedgerow_net::{NetError, Rpc, admin};
use hedgerow_protocol::{AdminReply, AdminRequest, Expectation, Principal};

use crate::AdminError;
use crate::failover::{Failover, Response, Step};

/// A node in the caller's own process.
pub trait LocalNode: Send + Sync {
    /// Answers `request` on behalf of `principal`. The work goes on if the future is dropped.
    fn admin(&self, principal: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply>;
}

#[derive(Clone)]
enum Transport {
    Rpc(Rpc),
    Local(Arc<dyn LocalNode>, Principal),
}

/// A client of one cluster. Its methods may run concurrently.
pub struct AdminClient {
    pub(crate) env: Env,
    transport: Transport,
    addresses: Vec<String>,
    /// The index of the node that was asked last. The next request starts there, so a dead node
    /// costs one time-out and not one for each request.
    current: AtomicUsize,
    /// What its changes expect of their object.
    pub(crate) expected: Expectation,
}

impl AdminClient {
    /// A client of the cluster that has nodes at these RPC addresses (`HOST:PORT`). It connects at
    /// the first request.
    ///
    /// # Errors
    /// The RPC client could not be set up.
    pub fn new(env: Env, addresses: Vec<String>) -> Result<Self, NetError> {
        Ok(Self {
            transport: Transport::Rpc(admin::client(env.clone())?),
            env,
            addresses,
            current: AtomicUsize::new(0),
            expected: Expectation::default(),
        })
    }

    /// A client that acts as `principal` through a node of this process. Cheap to make.
    #[must_use]
    pub fn local(env: Env, node: Arc<dyn LocalNode>, principal: Principal) -> Self {
        Self {
            env,
            transport: Transport::Local(node, principal),
            addresses: vec!["this node".into()],
            current: AtomicUsize::new(0),
            expected: Expectation::default(),
        }
    }

    /// This client, for one change that fails with [`crate::ErrorCode::Changed`] unless its object
    /// is as `expected`. A method that takes the object as it was seen is conditional on that
    /// instead, so its caller checks it with [`AdminClient::check_seen`]. A node before protocol
    /// version 28 checks no expectation.
    #[must_use]
    pub fn expecting(&self, expected: Expectation) -> Self {
        Self {
            env: self.env.clone(),
            transport: self.transport.clone(),
            addresses: self.addresses.clone(),
            current: AtomicUsize::new(self.current.load(Ordering::Relaxed)),
            expected,
        }
    }

    /// As [`AdminClient::expecting`]: the object still has `etag`, or with `None` does not exist.
    #[must_use]
    pub fn if_unchanged(&self, etag: Option<&str>) -> Self {
        self.expecting(Expectation::unchanged(etag))
    }

    /// The address of the node that is being asked, or was asked last.
    #[must_use]
    pub fn current_address(&self) -> &str {
        let address = self.addresses.get(self.current.load(Ordering::Relaxed));
        address.map_or("", String::as_str)
    }

    /// Sends `request`. Nodes that do not know it are skipped.
    ///
    /// Boxed, so that the crates that await a call do not compile it again.
    #[inline(never)]
    pub(crate) fn call(
        &self,
        request: AdminRequest,
    ) -> BoxFuture<'_, Result<AdminReply, AdminError>> {
        Box::pin(async move {
            let mut failover = Failover::new(&request);
            let first = self.current.load(Ordering::Relaxed);
            for index in (first..self.addresses.len()).chain(0..first) {
                self.current.store(index, Ordering::Relaxed);
                let address = &self.addresses[index];
                loop {
                    let response = self.ask(address, &request).await;
                    match failover.step(response) {
                        Step::Again => {}
                        Step::Next => break,
                        Step::End(result) => return *result,
                    }
                }
            }
            Err(failover.into_error())
        })
    }

    async fn ask(&self, address: &str, request: &AdminRequest) -> Response {
        if self.expected.is_given() && request.takes_expectation() {
            match self.send(address, &request.expecting(&self.expected)).await {
                // A node of 1.0.0 gets the request without its expectation.
                Response::TooOld(_) => {}
                response => return response,
            }
        }
        self.send(address, request).await
    }

    async fn send(&self, address: &str, request: &AdminRequest) -> Response {
        Response::of(match &self.transport {
            Transport::Rpc(rpc) => admin::ask_with_codes(rpc, address, request).await,
            Transport::Local(node, principal) => {
                let reply = node.admin(principal.clone(), request.with_error_codes());
                Ok(reply.await)
            }
        })
    }
}
