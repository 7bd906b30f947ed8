//! [`MemoryPorts`]: one disk in memory behind several portals, with stored reservations and
//! asymmetric access, as a cluster offers them.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{MemoryDisk, Reply, ready};
use crate::{
    AccessState, AllocationExtent, BlockDevice, BlockError, Compared, Geometry, OperationTag,
    Paths, ReservationChange, ReservationGuard, ReservationRecord, SpaceThreshold, TargetPort,
};

/// What the ports of one disk share.
#[derive(Default)]
struct Shared {
    record: ReservationRecord,
    /// The only active port, if there is just one.
    owner: Option<u16>,
    threshold_bytes: Option<u64>,
}

/// The ports of one disk, numbered from 1.
#[derive(Clone)]
pub struct MemoryPorts {
    disk: Arc<MemoryDisk>,
    addresses: Arc<[String]>,
    shared: Arc<Mutex<Shared>>,
}

impl MemoryPorts {
    /// One active port for each of `addresses`.
    #[must_use]
    pub fn new(disk: Arc<MemoryDisk>, addresses: &[&str]) -> Self {
        Self {
            disk,
            addresses: addresses.iter().map(|&it| it.to_owned()).collect(),
            shared: Arc::default(),
        }
    }

    /// The disk as the port `id` sees it. Its copy of the reservations is refreshed only by its
    /// own requests, which is the longest lag that the block port allows.
    #[must_use]
    pub fn port(&self, id: u16) -> Arc<dyn BlockDevice> {
        Arc::new(Port {
            all: self.clone(),
            id,
            copy: Arc::new(Mutex::new(self.lock().record.clone())),
            guard: None,
        })
    }

    /// Makes all ports but `id` standby.
    pub fn set_owner(&self, id: u16) {
        self.lock().owner = Some(id);
    }

    /// Sets the thin-provisioning threshold.
    pub fn set_threshold(&self, limit_bytes: u64) {
        self.lock().threshold_bytes = Some(limit_bytes);
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no holder of this lock panics")
    }
}

impl Shared {
    fn state_of(&self, id: u16) -> AccessState {
        match self.owner {
            Some(owner) if owner != id => AccessState::Standby,
            _ => AccessState::Active,
        }
    }
}

#[derive(Clone)]
struct Port {
    all: MemoryPorts,
    id: u16,
    copy: Arc<Mutex<ReservationRecord>>,
    guard: Option<ReservationGuard>,
}

impl Port {
    fn copy(&self) -> MutexGuard<'_, ReservationRecord> {
        self.copy.lock().expect("no holder of this lock panics")
    }

    /// Does a request under the lock, so that no change of the reservations overtakes it.
    fn serve<T: Send + 'static>(&self, request: impl FnOnce(&MemoryDisk) -> Reply<T>) -> Reply<T> {
        let shared = self.all.lock();
        if shared.state_of(self.id) != AccessState::Active {
            return ready(Err(BlockError::Unavailable));
        }
        self.copy().clone_from(&shared.record);
        if (self.guard.as_ref()).is_some_and(|guard| !guard(&shared.record)) {
            return ready(Err(BlockError::Cancelled));
        }
        request(&self.all.disk)
    }
}

impl BlockDevice for Port {
    fn geometry(&self) -> Geometry {
        self.all.disk.geometry()
    }

    fn read(&self, first_byte: u64, length_bytes: u32) -> Reply<Bytes> {
        self.serve(|disk| disk.read(first_byte, length_bytes))
    }

    fn write(&self, first_byte: u64, data: Bytes, tag: OperationTag) -> Reply<()> {
        self.serve(|disk| disk.write(first_byte, data, tag))
    }

    fn compare_and_write_blocks_max(&self) -> u8 {
        self.all.disk.compare_and_write_blocks_max()
    }

    fn compare_and_write(
        &self,
        first_byte: u64,
        expected: Bytes,
        data: Bytes,
        tag: OperationTag,
    ) -> Reply<Compared> {
        self.serve(|disk| disk.compare_and_write(first_byte, expected, data, tag))
    }

    fn write_zeroes(&self, first: u64, length: u64, unmap: bool, tag: OperationTag) -> Reply<()> {
        self.serve(|disk| disk.write_zeroes(first, length, unmap, tag))
    }

    fn allocation(&self, first_byte: u64, length_bytes: u64) -> Reply<Vec<AllocationExtent>> {
        self.serve(|disk| disk.allocation(first_byte, length_bytes))
    }

    fn flush(&self) -> Reply<()> {
        self.all.disk.flush()
    }

    fn cancel(&self, tag: OperationTag) -> BoxFuture<'static, ()> {
        self.all.disk.cancel(tag)
    }

    fn settle(&self, take: bool) -> Reply<()> {
        let is_standby = self.all.lock().state_of(self.id) != AccessState::Active;
        let refusal = (take && is_standby).then_some(BlockError::Unavailable);
        ready(refusal.map_or(Ok(()), Err))
    }

    fn reservations(&self) -> Option<ReservationRecord> {
        Some(self.copy().clone())
    }

    fn read_reservations(&self) -> Reply<ReservationRecord> {
        let shared = self.all.lock();
        self.copy().clone_from(&shared.record);
        ready(Ok(shared.record.clone()))
    }

    fn change_reservations(&self, version: u64, bytes: Bytes) -> Reply<ReservationChange> {
        let mut shared = self.all.lock();
        let change = if shared.record.version == version {
            let version = version + 1;
            shared.record = ReservationRecord { version, bytes };
            ReservationChange::Stored
        } else {
            ReservationChange::Outdated
        };
        self.copy().clone_from(&shared.record);
        ready(Ok(change(shared.record.clone())))
    }

    fn guarded(&self, guard: ReservationGuard) -> Option<Arc<dyn BlockDevice>> {
        Some(Arc::new(Self {
            guard: Some(guard),
            ..self.clone()
        }))
    }

    fn paths(&self) -> Option<Arc<Paths>> {
        let shared = self.all.lock();
        let port = |(id, address): (u16, &String)| TargetPort {
            id,
            group_tag: id,
            address: address.clone(),
            state: shared.state_of(id),
        };
        let ports = (1..).zip(self.all.addresses.iter()).map(port);
        let (mut own, others): (Vec<_>, _) = ports.partition(|port| port.id == self.id);
        let own = own.pop()?;
        Some(Arc::new(Paths { own, others }))
    }

    fn access_state(&self) -> BoxFuture<'static, AccessState> {
        ready(self.all.lock().state_of(self.id))
    }

    fn activate(&self) -> Reply<()> {
        if let Some(owner) = &mut self.all.lock().owner {
            *owner = self.id;
        }
        ready(Ok(()))
    }

    fn space_threshold(&self) -> Option<SpaceThreshold> {
        let limit_bytes = self.all.lock().threshold_bytes?;
        Some(SpaceThreshold {
            limit_bytes,
            used_bytes: self.all.disk.state().content.allocated_bytes(),
        })
    }
}
