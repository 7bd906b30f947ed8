//! [`Queue`]: one connection of a controller, with a task that reads and one that writes.
//!
//! Invariants: the first error on any queue closes all queues of its controller; a command keeps its
//! entry until it is answered, which bounds what waits to be written.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use hedgerow_env::{Env, Latch, NetworkError, StreamKind, StreamReader, StreamWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::exchange::{Completion, Exchange, Step};
use super::pdu::{Codec, Pdu};
use super::request::Request;
use super::{HostError, require};

/// One read takes the answers to a deep queue of small commands.
const READ_BYTES: usize = 64 << 10;
/// Every target takes this much in the capsule of a Fabrics or admin command.
const ADMIN_CAPSULE_BYTES: usize = 8 << 10;

type Waiter = (
    oneshot::Sender<Result<Completion, HostError>>,
    OwnedSemaphorePermit,
);

/// Clones share the connection.
#[derive(Clone)]
pub(super) struct Queue {
    exchange: Arc<Mutex<Exchange<Waiter>>>,
    outbound: mpsc::UnboundedSender<Vec<Bytes>>,
    entries: Arc<Semaphore>,
    closed: Latch<HostError>,
}

/// Where and how the queues of one controller connect.
pub(super) struct Transport {
    pub(super) env: Env,
    pub(super) address: String,
    pub(super) codec: Codec,
    pub(super) is_strict: bool,
    /// Why the controller has ended.
    pub(super) closed: Latch<HostError>,
}

impl Transport {
    /// Opens and initializes the connection of the queue `number`. Its first command is Connect.
    pub(super) async fn open(&self, number: u16, entries: u16) -> Result<Queue, HostError> {
        let connecting = (self.env.network()).connect(&self.address, StreamKind::Client);
        let mut stream = connecting.await?;
        stream.writer.write(self.codec.initialize()).await?;
        let mut inbound = Inbound {
            reader: stream.reader,
            codec: self.codec,
            input: BytesMut::new(),
        };
        let Pdu::Initialized {
            digests,
            data_bytes_max,
        } = inbound.next().await?
        else {
            return Err(HostError::Protocol("the first PDU is no ICResp".to_owned()));
        };
        require(
            digests == self.codec.digests(),
            "other digests were granted",
        )?;
        let (outbound, pdus) = mpsc::unbounded_channel();
        let exchange = Exchange::new(self.codec, number, self.is_strict, data_bytes_max);
        let queue = Queue {
            exchange: Arc::new(Mutex::new(exchange)),
            outbound,
            // A queue is full when one entry is left.
            entries: Arc::new(Semaphore::new(usize::from(entries) - 1)),
            closed: self.closed.clone(),
        };
        self.spawn("nvme-host-write", write(stream.writer, pdus));
        self.spawn("nvme-host-read", queue.clone().read(inbound));
        Ok(queue)
    }

    /// Runs `task` until the controller is closed. Its error closes the controller.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = Result<(), HostError>> + Send + 'static,
    ) {
        let closed = self.closed.clone();
        self.env.spawn(name, async move {
            if let Ok(Err(error)) = closed.unless_set(task).await {
                closed.set(error);
            }
        });
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.closed.set(HostError::Closed);
    }
}

impl Queue {
    /// Performs a Fabrics or admin command.
    pub(super) async fn call(&self, request: Request) -> Result<Completion, HostError> {
        self.submit(request, ADMIN_CAPSULE_BYTES).await
    }

    /// Performs a command, with data of up to `capsule_bytes` in its capsule. Dropping the future
    /// leaves the command running.
    pub(super) async fn submit(
        &self,
        request: Request,
        capsule_bytes: usize,
    ) -> Result<Completion, HostError> {
        let answered = async {
            let entry = Arc::clone(&self.entries).acquire_owned().await;
            let (answer, answered) = oneshot::channel();
            let waiter = (answer, entry.expect("the semaphore is never closed"));
            let capsule = self.exchange().submit(request, capsule_bytes, waiter);
            // The writer ends only with the controller.
            drop(self.outbound.send(capsule));
            answered.await
        };
        match self.closed.unless_set(answered).await? {
            Ok(answer) => answer,
            Err(_) => Err(self.closed.wait().await),
        }
    }

    fn exchange(&self) -> MutexGuard<'_, Exchange<Waiter>> {
        self.exchange.lock().expect("no panic under this lock")
    }

    async fn read(self, mut inbound: Inbound) -> Result<(), HostError> {
        loop {
            let pdu = inbound.next().await?;
            let step = self.exchange().receive(pdu)?;
            match step {
                Step::Nothing => {}
                Step::Send(pdus) => drop(self.outbound.send(pdus)),
                Step::Complete((answer, _entry), result) => drop(answer.send(result)),
            }
        }
    }
}

async fn write(
    mut writer: Box<dyn StreamWriter>,
    mut pdus: mpsc::UnboundedReceiver<Vec<Bytes>>,
) -> Result<(), HostError> {
    while let Some(parts) = pdus.recv().await {
        writer.write(parts).await?;
    }
    Ok(())
}

struct Inbound {
    reader: Box<dyn StreamReader>,
    codec: Codec,
    input: BytesMut,
}

impl Inbound {
    async fn next(&mut self) -> Result<Pdu, HostError> {
        loop {
            if let Some(pdu) = self.codec.decode(&mut self.input)? {
                return Ok(pdu);
            }
            if self.reader.read_into(&mut self.input, READ_BYTES).await? == 0 {
                let reason = "the target closed it".to_owned();
                return Err(NetworkError::Closed { reason }.into());
            }
        }
    }
}
