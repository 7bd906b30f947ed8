//! Faults as data. A scenario, a nemesis or a replayed tape breaks the world by [`FaultAction`]s at
//! virtual times, and single messages and disk calls by [`Strike`]s keyed by their identity.
//!
//! Whatever chance decides for a message or a disk call is noted as a strike, so that a run's
//! strikes, scripted into a run whose rates are zero, break the same messages and calls.
//! Does not: choose faults; that is the nemesis's work.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::World;
use super::crash_loop::CrashLoop;
use super::disk_faults::{DiskArea, DiskFaults};
use super::disks::{DiskImage, DiskIndex, Disks};
use super::lifecycle::Crash;
use super::link::LinkRules;
use super::topology::NodeIndex;
use super::trace::EventKind;

/// Strikes noted at most in one run; later ones still strike.
const NOTED_STRIKES_MAX: usize = 1_000_000;

/// A message's identity: its number on its directed link, over the whole run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageId {
    /// The sender.
    pub from: NodeIndex,
    /// The receiver.
    pub to: NodeIndex,
    /// Counted from zero.
    pub number: u64,
}

/// What befalls one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageFault {
    /// It never arrives.
    Lose,
    /// It arrives a second time.
    Duplicate {
        /// So much later.
        after_ns: u64,
    },
    /// Later messages overtake it.
    HoldBack {
        /// For so long.
        for_ns: u64,
    },
    /// One bit flips.
    Corrupt {
        /// Which, modulo the length.
        bit: u64,
    },
}

/// The kinds of disk calls that faults know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DiskCall {
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Syncing a file.
    Sync,
    /// Changing a file's length.
    Resize,
    /// Creating, renaming, removing or syncing names.
    Name,
}

/// A disk call's identity: its number among the calls of its kind on its path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DiskCallId {
    /// The disk's name.
    pub disk: String,
    /// The path within it.
    pub path: String,
    /// The kind.
    pub call: DiskCall,
    /// Counted from zero, over the whole run.
    pub number: u64,
}

/// What befalls one disk call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskFault {
    /// The device reports an error. Of a failed write any part may be there; after a failed sync
    /// the writes that it covered are never made durable by a later one.
    Error,
    /// Success is reported, and nothing is done: a phantom write, a sync that lies.
    Phantom,
    /// A write lands at another offset.
    Misdirect {
        /// The offset it lands at, in sectors, modulo the length of the file.
        sector: u64,
    },
    /// A write lands in another file of the disk.
    Misplace {
        /// Which file and where, modulo the places that there are.
        choice: u64,
    },
    /// A read returns what was durable there before the last change.
    Stale,
    /// A read returns another place of its file.
    ReadElsewhere {
        /// Where that begins, in sectors, modulo the length of the file.
        sector: u64,
    },
    /// A read returns one flipped bit; the medium is as it was.
    FlipOnRead {
        /// Which, modulo the length.
        bit: u64,
    },
}

/// A scripted or noted fault of one event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strike {
    /// Of a message.
    Message(MessageId, MessageFault),
    /// Of a disk call.
    Disk(DiskCallId, DiskFault),
}

/// Scripted strikes by identity, and the strikes that happened.
#[derive(Default)]
pub(super) struct Faults {
    scripted: AtomicBool,
    script: Mutex<Script>,
    noted: Mutex<Vec<Strike>>,
    /// What stands under a number.
    standing: Mutex<BTreeMap<FaultNumber, FaultAction>>,
    /// What was done to disks, in its order.
    done_to_disks: Mutex<Vec<FaultAction>>,
    images: Mutex<BTreeMap<NodeIndex, DiskImage>>,
    images_guard: Mutex<Option<ImagesGuard>>,
}

/// Is told of [`FaultAction::KeepImage`], and asked whether [`FaultAction::RestoreImage`] may be done.
pub type ImagesGuard = Arc<dyn Fn(&FaultAction) -> bool + Send + Sync>;

#[derive(Debug, Default)]
struct Script {
    messages: BTreeMap<MessageId, MessageFault>,
    disk_calls: BTreeMap<DiskCallId, DiskFault>,
}

impl Faults {
    fn script(&self) -> std::sync::MutexGuard<'_, Script> {
        self.script
            .lock()
            .expect("no panic while the script is held")
    }

    fn note(&self, strike: Strike) {
        let mut noted = self.noted.lock().expect("no panic while a strike is noted");
        if noted.len() < NOTED_STRIKES_MAX {
            noted.push(strike);
        }
    }

    fn images(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeIndex, DiskImage>> {
        self.images.lock().expect("no panic while images are held")
    }

    fn done_to_disks(&self) -> std::sync::MutexGuard<'_, Vec<FaultAction>> {
        let done = self.done_to_disks.lock();
        done.expect("no panic while this is noted")
    }

    fn is_scripted(&self) -> bool {
        self.scripted.load(Ordering::Relaxed)
    }

    /// The fault of a message: the script's, else what `chance` has for it.
    pub(super) fn message(
        &self,
        id: MessageId,
        chance: impl FnOnce() -> Option<MessageFault>,
    ) -> Option<MessageFault> {
        let scripted = if self.is_scripted() {
            self.script().messages.remove(&id)
        } else {
            None
        };
        let fault = scripted.or_else(chance)?;
        self.note(Strike::Message(id, fault));
        Some(fault)
    }

    /// The fault of a disk call: the script's, else what `chance` has for it.
    pub(super) fn disk_call(
        &self,
        id: impl Fn() -> DiskCallId,
        chance: impl FnOnce() -> Option<DiskFault>,
    ) -> Option<DiskFault> {
        let scripted = if self.is_scripted() {
            self.script().disk_calls.remove(&id())
        } else {
            None
        };
        let fault = scripted.or_else(chance)?;
        self.note(Strike::Disk(id(), fault));
        Some(fault)
    }
}

/// The number of a fault that stands until it is ended by that number. Others may stand beside it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct FaultNumber(pub u32);

/// Something done to the world at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultAction {
    /// [`World::crash`].
    Crash(NodeIndex, Crash),
    /// [`World::crash_after_calls`].
    CrashAfterCalls(NodeIndex, u64, Crash),
    /// [`World::crash_at_sync`].
    CrashAtSync(NodeIndex, DiskArea, u64, Crash),
    /// The process dies, and again after each start, until it ends: under a number alone.
    CrashLoop(NodeIndex, CrashLoop),
    /// [`World::restart`], when the node is down and was started before.
    Restart(NodeIndex),
    /// [`World::pause`].
    Pause(NodeIndex),
    /// [`World::resume`].
    Resume(NodeIndex),
    /// [`World::set_link`].
    Link(NodeIndex, NodeIndex, LinkRules),
    /// [`World::partition`].
    Partition(Vec<Vec<NodeIndex>>),
    /// [`World::heal_links`].
    HealLinks,
    /// [`World::break_connections`].
    BreakConnections(NodeIndex, NodeIndex),
    /// [`World::half_open`].
    HalfOpen(NodeIndex, NodeIndex),
    /// [`World::set_disk_faults`].
    Disk(NodeIndex, DiskFaults),
    /// [`World::rot`] at a place that the number chooses.
    Rot(NodeIndex, u64),
    /// [`World::rot`] at a place of an area that the number chooses.
    RotIn(NodeIndex, DiskArea, u64),
    /// [`World::lose_page_somewhere`], in an area and where the number chooses.
    Unreadable(NodeIndex, DiskArea, u64),
    /// [`World::lose_last_page`], of a node that is down: its next write would mend it.
    UnreadableEnd(NodeIndex),
    /// [`World::rot_settled`], where the number chooses.
    RotSettled(NodeIndex, u64),
    /// [`World::rot`] at this place of a file.
    RotAt(NodeIndex, String, u64),
    /// Copies of blobs rot that the number chooses, wherever they are, and none that is the last whole one of its blob. It
    /// is up to scenarios to find such: the world does nothing by itself.
    RotCopies(u64),
    /// [`World::wipe_disk`], of a node that is down.
    WipeDisk(NodeIndex),
    /// An image of the node's disk is taken and kept, in the place of one that was.
    KeepImage(NodeIndex),
    /// [`World::restore_disk`] from the image that was kept, of a node that is down.
    RestoreImage(NodeIndex),
    /// The files of one area are again as the image that was kept has them, of a node that is down.
    RestoreFiles(NodeIndex, DiskArea),
    /// [`World::swap_disks`], of nodes that are down.
    SwapDisks(NodeIndex, NodeIndex),
    /// What is done to a node's disks (what they do wrong, rot, an empty one) is done to this one alone.
    OnDisk(DiskIndex, Box<FaultAction>),
    /// The disk, link, partition or pause stands under a number until that ends, beside all others:
    /// [`World::begin_disk_faults`], [`World::begin_link`], [`World::begin_partition`]. Any other
    /// action is done as if it had no number.
    Begin(FaultNumber, Box<FaultAction>),
    /// What began under the number ends.
    End(FaultNumber),
    /// When the node next begins a phase of this name: all of these, each so long after that. Each
    /// strikes once. The name `rebuild` waits until the node's lost copies are made again.
    AtPhase(NodeIndex, String, Vec<TimedFault>),
    /// [`World::set_drift`], in parts per million.
    Drift(NodeIndex, i32),
    /// [`World::step_wall`], in milliseconds.
    StepWall(NodeIndex, i64),
    /// Under a number alone: the node crashes, and nothing restarts it until the last such fault has ended.
    Down(NodeIndex, Crash),
}

impl FaultAction {
    /// Every node of the cluster that it names, to be checked or renumbered.
    pub fn nodes_mut(&mut self) -> Vec<&mut NodeIndex> {
        let mut machines = self.machines_mut();
        machines.retain(|machine| **machine != NodeIndex::INITIATORS);
        machines
    }

    /// The same, and the machine of the initiators.
    pub fn machines_mut(&mut self) -> Vec<&mut NodeIndex> {
        match self {
            Self::Crash(node, _)
            | Self::Down(node, _)
            | Self::CrashAfterCalls(node, ..)
            | Self::CrashAtSync(node, ..)
            | Self::CrashLoop(node, _)
            | Self::Restart(node)
            | Self::Pause(node)
            | Self::Resume(node)
            | Self::Disk(node, _)
            | Self::Rot(node, _)
            | Self::RotIn(node, ..)
            | Self::Unreadable(node, ..)
            | Self::UnreadableEnd(node)
            | Self::RotSettled(node, _)
            | Self::RotAt(node, ..)
            | Self::WipeDisk(node)
            | Self::KeepImage(node)
            | Self::RestoreImage(node)
            | Self::RestoreFiles(node, _)
            | Self::Drift(node, _)
            | Self::StepWall(node, _) => vec![node],
            Self::Link(one, other, _)
            | Self::BreakConnections(one, other)
            | Self::HalfOpen(one, other)
            | Self::SwapDisks(one, other) => vec![one, other],
            Self::Partition(groups) => groups.iter_mut().flatten().collect(),
            Self::Begin(_, begun) | Self::OnDisk(_, begun) => begun.machines_mut(),
            Self::AtPhase(node, _, faults) => {
                let then = faults
                    .iter_mut()
                    .flat_map(|fault| fault.action.machines_mut());
                std::iter::once(node).chain(then).collect()
            }
            Self::HealLinks | Self::End(_) | Self::RotCopies(_) => Vec::new(),
        }
    }

    /// What is done, whether or not it stands under a number, and to one disk or to all of a node.
    #[must_use]
    pub fn innermost(&self) -> &Self {
        match self {
            Self::Begin(_, begun) | Self::OnDisk(_, begun) => begun.innermost(),
            other => other,
        }
    }

    /// See [`FaultAction::deed`].
    pub fn innermost_mut(&mut self) -> &mut Self {
        match self {
            Self::Begin(_, begun) | Self::OnDisk(_, begun) => begun.innermost_mut(),
            other => other,
        }
    }

    /// Whether it concerns what is between two machines, and so may name that of the initiators.
    #[must_use]
    pub fn is_between_machines(&self) -> bool {
        matches!(
            self.innermost(),
            Self::Link(..) | Self::BreakConnections(..) | Self::HalfOpen(..)
        )
    }

    /// Whether it ends a fault, and breaks nothing.
    pub(crate) fn is_end(&self) -> bool {
        match self {
            Self::Restart(_) | Self::Resume(_) | Self::HealLinks | Self::End(_) => true,
            Self::Link(_, _, rules) => *rules == LinkRules::default(),
            Self::Disk(_, faults) => *faults == DiskFaults::default(),
            _ => false,
        }
    }

    /// Whether it is done to a disk, and so may leave something behind.
    fn is_done_to_disk(&self) -> bool {
        matches!(
            self.innermost(),
            Self::Disk(..)
                | Self::Rot(..)
                | Self::RotIn(..)
                | Self::Unreadable(..)
                | Self::UnreadableEnd(_)
                | Self::RotSettled(..)
                | Self::RotAt(..)
                | Self::WipeDisk(_)
                | Self::RestoreImage(_)
                | Self::RestoreFiles(..)
                | Self::SwapDisks(..)
        )
    }

    /// The only disk that it concerns, if it does not concern all disks of its node.
    #[must_use]
    pub fn disk(&self) -> Option<DiskIndex> {
        match self {
            Self::OnDisk(disk, _) => Some(*disk),
            Self::Begin(_, begun) => begun.disk(),
            _ => None,
        }
    }
}

/// A [`FaultAction`] with its true virtual time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedFault {
    /// When it strikes.
    pub at_ns: u64,
    /// What is done.
    pub action: FaultAction,
}

impl World {
    /// Scripts a fault of one message or disk call to come. It strikes at most once.
    pub fn script(&self, strike: Strike) {
        let faults = &self.0.faults;
        let mut script = faults.script();
        match strike {
            Strike::Message(id, fault) => drop(script.messages.insert(id, fault)),
            Strike::Disk(id, fault) => drop(script.disk_calls.insert(id, fault)),
        }
        faults.scripted.store(true, Ordering::Relaxed);
    }

    /// The strikes that happened since this was last asked, in their order.
    #[must_use]
    pub fn take_strikes(&self) -> Vec<Strike> {
        let mut noted = self
            .0
            .faults
            .noted
            .lock()
            .expect("no panic while a strike is noted");
        std::mem::take(&mut *noted)
    }

    /// What was done to disks so far, in its order, but for the first `known` actions.
    #[must_use]
    pub fn done_to_disks(&self, known: usize) -> Vec<FaultAction> {
        let done = self.0.faults.done_to_disks();
        done.get(known..).unwrap_or_default().to_vec()
    }

    /// Does `action` now. False when the world's state leaves it nothing to do: a crash of a node
    /// that is down, a restart of one that is up. Tapes that were shrunk rely on this.
    pub fn apply(&self, action: &FaultAction) -> bool {
        self.apply_at(action, &[])
    }

    /// As [`World::apply`], for the fault at `path` of a plan: faults that it arms are noted beneath that path.
    pub(super) fn apply_at(&self, action: &FaultAction, path: &[usize]) -> bool {
        let text = format!("{action:?}");
        let checksum = xxhash_rust::xxh3::xxh3_64(text.as_bytes());
        self.record_text(EventKind::Fault, None, [0, 0, checksum], text);
        let is_done = self.act(action, path);
        if is_done && action.is_done_to_disk() {
            self.0.faults.done_to_disks().push(action.clone());
        }
        // These are noted where they are done: scenarios and crash loops do them, too.
        let is_noted = matches!(
            action,
            FaultAction::Crash(..)
                | FaultAction::Restart(_)
                | FaultAction::Resume(_)
                | FaultAction::End(_)
        ) || matches!(action.innermost(), FaultAction::Down(..));
        if is_done && !is_noted {
            self.chronicle(action);
        }
        is_done
    }

    fn act(&self, action: &FaultAction, path: &[usize]) -> bool {
        match action {
            FaultAction::Crash(node, crash) => return self.crash(*node, *crash),
            FaultAction::CrashAfterCalls(node, calls, crash) => {
                self.crash_after_calls(*node, *calls, *crash);
            }
            FaultAction::CrashAtSync(node, area, syncs, crash) => {
                self.crash_at_sync(*node, *area, *syncs, *crash);
            }
            // Nothing would ever end it.
            FaultAction::CrashLoop(..) | FaultAction::Down(..) => return false,
            FaultAction::RotCopies(_) => return false,
            FaultAction::Restart(node) => return self.restart_if_down(*node),
            FaultAction::Pause(node) => return self.pause(*node),
            FaultAction::Resume(node) => return self.resume(*node),
            FaultAction::Link(from, to, rules) => self.set_link(*from, *to, *rules),
            FaultAction::Partition(groups) => self.partition(groups),
            FaultAction::HealLinks => self.heal_links(),
            FaultAction::BreakConnections(one, other) => self.break_connections(*one, *other),
            FaultAction::HalfOpen(one, other) => self.half_open(*one, *other),
            FaultAction::Disk(..)
            | FaultAction::Rot(..)
            | FaultAction::RotIn(..)
            | FaultAction::Unreadable(..)
            | FaultAction::UnreadableEnd(_)
            | FaultAction::RotSettled(..)
            | FaultAction::WipeDisk(_) => return self.apply_to_disks(action, None),
            FaultAction::OnDisk(disk, action) => return self.apply_to_disks(action, Some(*disk)),
            FaultAction::KeepImage(_) | FaultAction::RestoreImage(_)
                if !self.permits_image(action) =>
            {
                return false;
            }
            FaultAction::KeepImage(node) => {
                let image = self.disk_image(*node);
                self.0.faults.images().insert(*node, image);
            }
            FaultAction::RestoreImage(node) => {
                let image = self.0.faults.images().get(node).cloned();
                return image.is_some_and(|image| self.restore_disk(*node, &image));
            }
            FaultAction::RestoreFiles(node, area) => {
                let image = self.0.faults.images().get(node).cloned();
                return image.is_some_and(|image| self.restore_files(*node, &image, *area));
            }
            FaultAction::SwapDisks(one, other) => return self.swap_disks(*one, *other, None),
            FaultAction::Begin(number, begun) => return self.begin(*number, begun, path),
            FaultAction::End(number) => return self.end(*number),
            FaultAction::AtPhase(node, name, faults) => return self.arm(*node, name, faults, path),
            FaultAction::RotAt(node, path, offset) => return self.rot_at(*node, path, *offset),
            FaultAction::Drift(node, drift_ppm) => self.set_drift(*node, *drift_ppm),
            FaultAction::StepWall(node, step_ms) => self.step_wall(*node, *step_ms),
        }
        true
    }

    /// Does to disks of a node what may be done to one of them alone, or to all.
    fn apply_to_disks(&self, action: &FaultAction, only: Option<DiskIndex>) -> bool {
        let of = |node: &NodeIndex| Disks { node: *node, only };
        match action {
            FaultAction::Disk(node, faults) => {
                self.set_disk_faults(of(node), *faults);
                true
            }
            FaultAction::Rot(node, choice) => {
                self.rot_somewhere(of(node), DiskArea::Everything, *choice)
            }
            FaultAction::RotIn(node, area, choice) => self.rot_somewhere(of(node), *area, *choice),
            FaultAction::Unreadable(node, area, choice) => {
                self.lose_page_somewhere(of(node), *area, *choice)
            }
            FaultAction::UnreadableEnd(node) => self.lose_last_page(of(node)),
            FaultAction::RotSettled(node, choice) => self.rot_settled(of(node), *choice),
            FaultAction::WipeDisk(node) => self.wipe_disk(of(node)),
            FaultAction::SwapDisks(one, other) => self.swap_disks(*one, *other, only),
            _ => false,
        }
    }

    /// Has a fault stand beside all others. One that has the number already ends before.
    fn begin(&self, number: FaultNumber, begun: &FaultAction, path: &[usize]) -> bool {
        self.end(number);
        match begun {
            FaultAction::Disk(node, faults) => self.begin_disk_faults(*node, number, *faults),
            FaultAction::OnDisk(disk, op) => match &**op {
                FaultAction::Disk(node, faults) => {
                    self.begin_disk_faults(node.disk(*disk), number, *faults);
                }
                _ => return self.apply(begun),
            },
            FaultAction::Link(from, to, rules) => self.begin_link(*from, *to, number, *rules),
            FaultAction::Partition(groups) => self.begin_partition(number, groups),
            FaultAction::Pause(node) => {
                self.pause(*node);
            }
            FaultAction::CrashLoop(node, rule) => self.begin_crash_loop(*node, number, *rule),
            FaultAction::Down(node, crash) => {
                // Killing a dead process must not give its machine power again.
                if crash.power_loss || self.env(*node).is_some() {
                    self.crash(*node, *crash);
                }
            }
            other => return self.apply_at(other, path),
        }
        let standing = &self.0.faults.standing;
        let mut standing = standing.lock().expect("no panic while faults are counted");
        standing.insert(number, begun.clone());
        true
    }

    /// Whether something stands under a number.
    pub(super) fn is_standing(&self, number: FaultNumber) -> bool {
        let standing = &self.0.faults.standing;
        let standing = standing.lock().expect("no panic while faults are counted");
        standing.contains_key(&number)
    }

    /// Whether a [`FaultAction::Down`] of the node stands.
    pub(super) fn is_held_down(&self, node: NodeIndex) -> bool {
        let standing = &self.0.faults.standing;
        let standing = standing.lock().expect("no panic while faults are counted");
        (standing.values()).any(|one| matches!(one, FaultAction::Down(held, _) if *held == node))
    }

    fn end(&self, number: FaultNumber) -> bool {
        let (ended, paused) = {
            let standing = &self.0.faults.standing;
            let mut standing = standing.lock().expect("no panic while faults are counted");
            let ended = standing.remove(&number);
            let paused = ended.as_ref().is_some_and(|ended| {
                let pauses = matches!(ended, FaultAction::Pause(_));
                pauses && standing.values().any(|other| other == ended)
            });
            (ended, paused)
        };
        if ended.is_some() {
            self.chronicle(&FaultAction::End(number));
        }
        match ended.as_ref().map(FaultAction::innermost) {
            Some(FaultAction::Disk(node, _)) => self.end_disk_faults(*node, number),
            Some(FaultAction::Link(from, to, _)) => self.end_link(*from, *to, number),
            Some(FaultAction::Partition(_)) => self.end_partition(number),
            Some(FaultAction::Pause(node)) if !paused => {
                self.resume(*node);
            }
            Some(FaultAction::Down(node, _)) => {
                self.restart_if_down(*node);
            }
            Some(_) => {}
            None => return false,
        }
        true
    }

    /// Keeps no image of a disk any more.
    pub(super) fn forget_images(&self) {
        self.0.faults.images().clear();
    }

    /// Has images of disks kept and restored only as `guard` permits, or as scheduled from now on.
    pub fn guard_images(&self, guard: Option<ImagesGuard>) {
        let kept = &self.0.faults.images_guard;
        *kept.lock().expect("no panic under this lock") = guard;
    }

    fn permits_image(&self, action: &FaultAction) -> bool {
        let guard = &self.0.faults.images_guard;
        let guard = guard.lock().expect("no panic under this lock").clone();
        guard.is_none_or(|guard| guard(action))
    }

    /// Ends everything that stands under a number, at links, disks and nodes, and waits for no phase
    /// any more.
    pub fn end_all_standing(&self) {
        self.disarm_events();
        let numbers: Vec<FaultNumber> = {
            let standing = &self.0.faults.standing;
            let standing = standing.lock().expect("no panic while faults are counted");
            standing.keys().copied().collect()
        };
        for number in numbers {
            self.end(number);
        }
    }
}
