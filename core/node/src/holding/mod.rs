//! The life of a held bucket or share: a disk that one node attaches, serves, settles and releases.
//!
//! [`Holdings`] attaches disks and keeps each until it is released. [`Life`] is the state of one
//! attachment. [`Vacancies`] finds room at other nodes. [`Visits`] is the duty of the root's leader for disks that were left unsettled.
//! A kind of disk supplies the rest through [`Held`] and [`Visitor`].
//!
//! Does not: know objects or files, or decide whether a request attaches a disk, waits for its
//! holder, or is passed on.

mod holdings;
mod life;
mod lookup;
mod vacancies;
mod visits;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{KeyError, NodeId};

pub(crate) use self::holdings::{Holdings, Turn, TurnGuard};
pub(crate) use self::life::{Life, RELEASE_TIMEOUT};
pub(crate) use self::lookup::{any_proxy, find_entry, root_failure};
pub(crate) use self::vacancies::Vacancies;
pub(crate) use self::visits::{VISITS_PER_ROUND, Visited, Visitor, Visits};

/// One request to the root; an election ends within it.
pub(crate) const ROOT_TIMEOUT: Duration = Duration::from_secs(5);

/// What the log and the tasks of one kind of disk are called.
pub(crate) struct Names {
    /// The component in log lines.
    pub(crate) component: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) holding_task: &'static str,
    pub(crate) release_task: &'static str,
    pub(crate) rounds_task: &'static str,
    pub(crate) visit_task: &'static str,
}

/// Why the proxy did not attach a disk.
pub(crate) enum Unattached {
    HeldBy(NodeId),
    Gone,
    /// The disk is encrypted, and its keys are not available.
    Key {
        name: String,
        error: KeyError,
    },
    /// Another attempt may succeed.
    NotYet(String),
}

/// One bucket or share at its holder.
pub(crate) trait Held: Send + Sync + 'static {
    const NAMES: Names;
    /// Further state that is kept under the lock of the [`Life`].
    type State: Default + Send;
    /// Why starting or settling failed.
    type Error: Display + Send;
    /// Why a disk is not held here.
    type Miss: From<Unattached> + From<Self::Error> + Send;

    fn life(&self) -> &Life<Self::State>;

    /// Closes the one of `held` that has been unused for longest, or returns the miss of an attach that
    /// finds all of them in use.
    fn make_room(held: Vec<Arc<Self>>) -> Result<(), Self::Miss>;

    /// Does the periodic work. Returns when the disk is to be released.
    fn tend(&self) -> impl Future<Output = ()> + Send;

    /// Finishes the pending work after the closing, and reports the result to the root.
    fn settle(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Whether clients have used the disk, and it may still exist. Its rates are then shown for
    /// a while after the release.
    fn has_figures(&self) -> bool;
}
