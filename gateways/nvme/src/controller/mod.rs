//! [`Controller`]: the state of one association between a host and a subsystem.
//!
//! Invariants: a controller serves I/O during one claim only, so its path never returns from
//! [`Path::Stopped`]; it serves only commands that the host can have sent after that claim began.
//! Does not: do I/O or read a clock. `association` drives it.

mod admin;
mod events;
mod identify;
mod logs;
pub(crate) mod page;

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_ports::{ClaimState, Geometry};

pub(crate) use self::admin::Step;
use self::events::{Events, Notice};
pub(crate) use self::logs::Traffic;
use crate::command::{Answer, Status};
use crate::connect::{Connect, Parameter};
use crate::ending::Ending;

/// The most I/O queues of a controller. Each is a connection, which counts against the node's memory.
pub(crate) const IO_QUEUES_MAX: u16 = 4;
/// Added to the host's keep-alive time-out, for the delay of its last keep-alive.
const KEEP_ALIVE_GRACE: Duration = Duration::from_secs(1);
/// A controller without keep-alives closes after this long without a command. It may be one that its
/// host has abandoned, and the host's next controller waits for it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the admin queue outlives the end of I/O: Linux closes its I/O queues before it shuts the
/// controller down, and must scan a withdrawn namespace to remove it.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// A controller closes when its commands have got no answer for this long while its node's lease had
/// lapsed. The node is probably cut off, and another one serves the disk. A lapse alone may only mean
/// that the root is down, and I/O goes on without the root.
const LAPSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A resize is announced again after this long. Linux disables a path whose size differs from the
/// one that it scanned last, and only another scan of that path enables it.
const RESIZE_REPEAT: Duration = Duration::from_secs(5);

/// Whether a controller serves I/O.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    /// It has no claim yet: the ANA state "inaccessible".
    Waiting,
    /// It has a claim, but the host has not seen that. A command that arrives now was sent earlier,
    /// and the host may since have given it up and written newer data through another node.
    Claimed,
    /// The ANA state "optimized".
    Serving,
    /// It closes at this time.
    Stopped(Instant),
}

/// How the I/O under a claim is doing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PathHealth {
    pub(crate) claim: ClaimState,
    /// Commands are using the disk.
    pub(crate) is_busy: bool,
    /// The requests that the disk has answered so far.
    pub(crate) answered: u64,
}

/// The disk of an I/O controller.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Namespace {
    pub(crate) identity: [u8; 16],
    pub(crate) geometry: Geometry,
}

/// One controller: of a disk, or without a namespace of the discovery subsystem.
#[derive(Debug)]
pub(crate) struct Controller {
    id: u16,
    subsystem_nqn: String,
    namespace: Option<Namespace>,
    /// The host may no longer use the namespace, which is inactive from then on.
    is_withdrawn: bool,
    path: Path,
    /// The change count of the ANA log.
    path_changes: u64,
    has_read_path_state: bool,
    /// Since when commands wait without a lease, and how many had been answered by then.
    stuck: Option<(Instant, u64)>,
    /// The property CC.
    configuration: u32,
    io_queues: u16,
    /// A bit for each I/O queue that was connected.
    connected_queues: u16,
    keep_alive: Duration,
    last_command: Instant,
    events: Events,
    /// The changed-namespace log lists the namespace.
    is_namespace_changed: bool,
    rescan_at: Option<Instant>,
    traffic: Traffic,
}

impl Controller {
    /// A controller for the admin queue of `connect`, which may have up to `io_queues` I/O queues.
    pub(crate) fn new(
        id: u16,
        connect: &Connect,
        namespace: Option<Namespace>,
        io_queues: u16,
        now: Instant,
    ) -> Self {
        Self {
            id,
            subsystem_nqn: connect.subsystem_nqn.clone(),
            namespace,
            is_withdrawn: false,
            path: Path::Waiting,
            path_changes: 0,
            has_read_path_state: false,
            stuck: None,
            configuration: 0,
            io_queues,
            connected_queues: 0,
            keep_alive: connect.keep_alive,
            last_command: now,
            events: Events::default(),
            is_namespace_changed: false,
            rescan_at: None,
            traffic: Traffic::default(),
        }
    }

    /// The answer to Connect is about to be sent. The host has sent no I/O yet, so a claim serves at
    /// once, also for a host that knows no path states.
    pub(crate) fn connected(&mut self, now: Instant) {
        self.last_command = now;
        self.announce_path();
    }

    /// Checks the Connect of an I/O queue.
    pub(crate) fn add_queue(&mut self, queue_id: u16, now: Instant) -> Result<(), Answer> {
        if matches!(self.path, Path::Stopped(_)) {
            return Err(Status::CONNECT_BUSY.into());
        }
        if queue_id > self.io_queues {
            return Err(Parameter::QueueId.into());
        }
        if !self.is_ready() || self.connected_queues & 1 << queue_id != 0 {
            return Err(Status::COMMAND_SEQUENCE_ERROR.into());
        }
        self.connected_queues |= 1 << queue_id;
        self.last_command = now;
        Ok(())
    }

    /// The controller has got its claim.
    pub(crate) fn claimed(&mut self) {
        if self.path == Path::Waiting {
            self.change_path(Path::Claimed);
        }
    }

    /// I/O has ended for good.
    pub(crate) fn stop(&mut self, ending: &Ending, now: Instant) {
        if matches!(self.path, Path::Stopped(_)) {
            return;
        }
        let stopped = Path::Stopped(now + STOP_GRACE);
        if *ending == Ending::Withdrawn {
            self.is_withdrawn = true;
            self.change_path(stopped);
            self.change_namespace();
        }
        self.path = stopped;
    }

    /// Whether an I/O command may be executed. A refusal may come with a reason to close.
    pub(crate) fn admit_io(&mut self, now: Instant) -> Result<(), (Status, Option<Ending>)> {
        self.last_command = now;
        match self.path {
            Path::Serving => Ok(()),
            Path::Claimed if active(Mutant::NvmeUnannouncedPathServes) => Ok(()),
            Path::Claimed if !self.has_read_path_state => Err((
                Status::ANA_INACCESSIBLE,
                Some(Ending::HostIgnoresPathStates),
            )),
            _ if self.is_withdrawn => Err((Status::ANA_PERSISTENT_LOSS, None)),
            _ => Err((Status::ANA_INACCESSIBLE, None)),
        }
    }

    pub(crate) fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    /// Takes in the disk's present shape.
    pub(crate) fn set_geometry(&mut self, geometry: Geometry, now: Instant) {
        let Some(namespace) = &mut self.namespace else {
            return;
        };
        if std::mem::replace(&mut namespace.geometry, geometry) != geometry {
            self.change_namespace();
            self.rescan_later(now);
        }
    }

    /// Has the host scan the namespace again in a while.
    pub(crate) fn rescan_later(&mut self, now: Instant) {
        self.rescan_at = Some(now + RESIZE_REPEAT);
    }

    /// Checks the timers. `health` is that of its claim, if it has one.
    ///
    /// # Errors
    /// The controller must close.
    pub(crate) fn tick(&mut self, health: Option<PathHealth>, now: Instant) -> Result<(), Ending> {
        if self.rescan_at.take_if(|at| now >= *at).is_some() {
            self.change_namespace();
        }
        let waiting = health.filter(|it| it.claim == ClaimState::Lapsed && it.is_busy);
        self.stuck = waiting.map(|PathHealth { answered, .. }| {
            let unchanged = self.stuck.filter(|(_, before)| *before == answered);
            unchanged.unwrap_or((now, answered))
        });
        let is_cut_off = (self.stuck).is_some_and(|(since, _)| now >= since + LAPSE_TIMEOUT);
        let has_ended = health.is_some_and(|it| it.claim == ClaimState::Ended);
        let silence_max = match self.keep_alive.is_zero() {
            true => IDLE_TIMEOUT,
            false => self.keep_alive + KEEP_ALIVE_GRACE,
        };
        match self.path {
            Path::Stopped(close_at) if now >= close_at => Err(Ending::Closed),
            _ if is_cut_off => Err(Ending::CutOff),
            _ if has_ended => Err(Ending::ClaimEnded),
            _ if now > self.last_command + silence_max => Err(Ending::KeepAliveTimeout),
            _ => Ok(()),
        }
    }

    /// The result for an outstanding Asynchronous Event Request, if an event is due.
    pub(crate) fn take_event(&mut self) -> Option<u32> {
        self.events.take()
    }

    /// Whether the host may no longer use the disk.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// Whether the host has let go of the disk, so that it holds no cached data of it any more.
    pub(crate) fn has_host_left(&self) -> bool {
        self.is_shut_down() || self.is_withdrawn
    }

    /// The host learns the path's state with the answer that is being made.
    fn announce_path(&mut self) {
        if self.path == Path::Claimed {
            self.path = Path::Serving;
        }
    }

    fn change_path(&mut self, path: Path) {
        self.path = path;
        self.path_changes += 1;
        self.events.raise(Notice::PathStateChanged);
    }

    fn change_namespace(&mut self) {
        self.is_namespace_changed = true;
        self.events.raise(Notice::NamespaceChanged);
    }

    fn active_namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref().filter(|_| !self.is_withdrawn)
    }

    /// CC.EN.
    fn is_ready(&self) -> bool {
        self.configuration & 1 != 0
    }

    /// CC.SHN.
    fn is_shut_down(&self) -> bool {
        self.configuration & 0b11 << 14 != 0
    }
}
