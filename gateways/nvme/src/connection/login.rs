//! How a [`Connection`] runs the authentication of its queue.
//!
//! Invariants: until that has succeeded the queue belongs to no controller, and the host has no
//! session on the disk; a connection gets one attempt, within the time that it has for Connect. A
//! queue may authenticate again later, and keeps working if that fails: Linux does so when it is
//! given the next secret. A new queue with other secrets than the disk's gets a retryable status in
//! place of Failure1, so that its host keeps reconnecting until both have the same secrets.

use bytes::Bytes;
use tokio::sync::Mutex;

use super::Connection;
use crate::auth::{self, Exchange, Failure, Secrets};
use crate::command::{Answer, Command, Status, index};
use crate::connect::Connect;
use crate::target::Admission;

/// The bit ATR in the result of Connect: the host must authenticate.
pub(super) const AUTHENTICATE: u32 = 1 << 17;

/// A Connect that has been answered with [`AUTHENTICATE`].
pub(super) struct Login {
    connect: Connect,
    controller_id: u16,
    /// `None` once the controller has been refused.
    exchange: Mutex<Option<Exchange>>,
}

impl Login {
    pub(super) fn new(connect: Connect, controller_id: u16, secrets: Secrets) -> Self {
        let exchange = Exchange::new(secrets, &connect.host_nqn, &connect.subsystem_nqn);
        let exchange = Mutex::new(Some(exchange));
        Self {
            connect,
            controller_id,
            exchange,
        }
    }
}

impl Connection {
    /// Authentication Send or Authentication Receive.
    pub(super) async fn authenticate(
        &self,
        login: &Login,
        command: &Command,
        capsule: &Bytes,
    ) -> Result<Answer, Status> {
        let length = command.dword(11);
        if command.0[41..44] != auth::PROTOCOL || !(1..=auth::MESSAGE_BYTES_MAX).contains(&length) {
            return Err(Status::INVALID_FIELD);
        }
        // One command at a time, so that a connection holds one message.
        let mut slot = (login.exchange.try_lock()).map_err(|_| Status::COMMAND_SEQUENCE_ERROR)?;
        let failed = (slot.as_ref()).and_then(|exchange| exchange.outcome()?.err());
        let mut message = Vec::new();
        if command.fabrics_type() == Some(auth::RECEIVE) {
            command.check_output(length)?;
            // After Failure1, Linux 6.10 and later delete the controller, whatever its
            // `ctrl_loss_tmo`. Closing the connection would leave this command to time out.
            if self.binding.get().is_none() && failed.is_some_and(Failure::is_mismatch) {
                return Err(Status::OPERATION_DENIED);
            }
            message = slot.as_mut().ok_or(Status::CONNECT_BUSY)?.receive();
            message.resize(index(length), 0);
        } else {
            let sent = self.message_of(command, capsule).await?;
            *slot = Some(
                self.take_in(slot.take().ok_or(Status::CONNECT_BUSY)?, sent)
                    .await,
            );
        }
        let exchange = slot.as_ref().expect("it was just used");
        match exchange.outcome() {
            Some(Ok(())) if self.binding.get().is_none() => {
                let admitted = self.admit_proven(login, exchange.secrets()).await;
                admitted.inspect_err(|_| *slot = None)?;
            }
            Some(Err(failure)) if failed.is_none() => {
                let Connect {
                    host_nqn,
                    subsystem_nqn,
                    ..
                } = &login.connect;
                let address = self.peer_address.rsplit_once(':').unwrap_or_default().0;
                self.target.warn(format!(
                    "{host_nqn:?} at {address}: authentication for {subsystem_nqn:?}: {failure}"
                ));
            }
            _ => {}
        }
        Ok(Answer::data(message))
    }

    async fn message_of(&self, command: &Command, capsule: &Bytes) -> Result<Bytes, Status> {
        if command.buffer_bytes() != command.dword(11) {
            return Err(Status::SGL_LENGTH_INVALID);
        }
        match command.input(capsule)? {
            Some(message) => Ok(message),
            None => self.solicit(command).await,
        }
    }

    /// Gives `message` to `exchange`, away from the threads that serve I/O.
    async fn take_in(&self, mut exchange: Exchange, message: Bytes) -> Exchange {
        if self.binding.get().is_some() {
            exchange.allow_another();
        }
        let random = self.env.secret(auth::RANDOM_BYTES);
        let _permit = self.target.authentications.acquire().await;
        let computing = self.env.blocking("nvme-authentication", move || {
            exchange.send(&message, &random);
            exchange
        });
        computing.await
    }

    async fn admit_proven(&self, login: &Login, proven: &Secrets) -> Result<(), Status> {
        let addresses = (&*self.peer_address, &*self.local_address);
        let proof = Some((login.controller_id, proven));
        match self.target.connect(&login.connect, addresses, proof).await {
            Ok(Admission::Bound(_, association)) => {
                self.bind(&login.connect, association).await;
                Ok(())
            }
            // Another controller has that id now.
            Ok(Admission::Challenged(..)) => Err(Status::CONNECT_BUSY),
            Err(answer) => Err(answer.status),
        }
    }
}
