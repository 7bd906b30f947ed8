//! The JSON forms of healing: the health of each disk, and the progress of background work.

use hedgerow_env::ByteCount;
use hedgerow_protocol::{Activity, ActivityKind, DiskReplication};
use serde::Serialize;
use utoipa::ToSchema;

use crate::Health;

/// The state of the copies of all data that a disk reads, inherited and shared data included. Bytes
/// are stored bytes, and every copy or fragment counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DiskHealth {
    /// The verdict.
    pub health: Health,
    /// Bytes of copies that are missing, or lie on a store that is down or has failed.
    pub under_replicated_bytes: u64,
    /// Of those, the last copies of its own recent writes. They are on their way, and no fault.
    pub in_flight_bytes: u64,
    /// Bytes of its own copies that lie against the disk's policy, or are to move.
    pub misplaced_bytes: u64,
    /// Bytes that cannot be read, because no intact copy and too few fragments are on stores that
    /// are up.
    pub unavailable_bytes: u64,
    /// Of those, the bytes that are corrupt beyond repair.
    pub corrupt_bytes: u64,
    /// Containers in which writes wait, because too few of their members are up.
    pub stalled_containers: u64,
    /// Containers that cannot be brought to the policy with the nodes that there are.
    pub blocked_containers: u64,
    /// What those lack.
    pub blocked_reason: Option<String>,
    /// Bytes of its own copies that are to be made, and for which no pool has room.
    pub waiting_for_room_bytes: u64,
    /// Logical bytes that it wrote and that are marked as lost, in it or in its snapshots.
    pub lost_bytes: u64,
}

impl From<DiskReplication> for DiskHealth {
    fn from(copies: DiskReplication) -> Self {
        let health = if copies.unavailable_bytes > 0 || copies.stalled_containers > 0 {
            Health::Critical
        } else if copies.under_replicated_bytes > copies.in_flight_bytes
            || copies.blocked_containers > 0
            || copies.lost_bytes() > 0
        {
            Health::Degraded
        } else {
            Health::Ok
        };
        Self {
            health,
            lost_bytes: copies.lost_bytes(),
            waiting_for_room_bytes: copies.waiting_for_room_bytes(),
            corrupt_bytes: copies.corrupt_bytes(),
            under_replicated_bytes: copies.under_replicated_bytes,
            in_flight_bytes: copies.in_flight_bytes,
            misplaced_bytes: copies.misplaced_bytes,
            unavailable_bytes: copies.unavailable_bytes,
            stalled_containers: copies.stalled_containers,
            blocked_containers: copies.blocked_containers,
            blocked_reason: copies.blocked_reason,
        }
    }
}

/// "1 container", "2 containers".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

impl DiskHealth {
    /// Whether it, or one of its snapshots, has unavailable data, or has written data that is lost.
    #[must_use]
    pub const fn has_damage(&self) -> bool {
        self.unavailable_bytes > 0 || self.lost_bytes > 0
    }

    /// What keeps clients waiting, for people.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        let away = self.unavailable_bytes.saturating_sub(self.corrupt_bytes);
        let causes = [
            (self.corrupt_bytes, "is corrupt beyond repair"),
            (away, "has no live copy, nor enough fragments"),
        ];
        let causes = causes.into_iter().filter(|(bytes, _)| *bytes > 0);
        let texts =
            causes.map(|(bytes, it)| format!("{} {it}, and cannot be read", ByteCount(bytes)));
        if self.unavailable_bytes > 0 {
            return Some(Vec::from_iter(texts).join("; "));
        }
        let stalled = counted(self.stalled_containers, "container");
        (self.stalled_containers > 0).then(|| format!("writes wait for a quorum in {stalled}"))
    }

    /// What is marked as lost, for people.
    #[must_use]
    pub fn loss(&self) -> Option<String> {
        let bytes = ByteCount(self.lost_bytes);
        (self.lost_bytes > 0).then(|| {
            format!(
                "{bytes} is lost in it or in its snapshots, and cannot be read: see `hedgerow disk \
                 damage`"
            )
        })
    }

    /// What the cluster cannot mend by itself, for people.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let blocked = counted(self.blocked_containers, "container");
        let reason = self.blocked_reason.as_ref()?;
        let room = match self.waiting_for_room_bytes {
            0 => String::new(),
            bytes => format!("; {} waits for room", ByteCount(bytes)),
        };
        Some(format!("{blocked} cannot meet its policy: {reason}{room}"))
    }
}

/// A disk in the cluster's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct NamedDiskHealth {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// The state of its copies.
    #[serde(flatten)]
    pub copies: DiskHealth,
}

/// The progress of one kind of background work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Progress {
    /// Why copies are being made.
    #[schema(value_type = crate::schema::ActivityKind)]
    pub kind: ActivityKind,
    /// Containers that are not finished.
    pub containers: u64,
    /// Bytes that were copied.
    pub done_bytes: u64,
    /// Bytes that are still to be copied.
    pub left_bytes: u64,
    /// `done / (done + left)`, rounded down.
    pub done_percent: u8,
    /// The rate over the last few seconds.
    pub bytes_per_second: u64,
    /// The time left at that rate; `None` while nothing is copied.
    pub seconds_left: Option<u64>,
}

impl From<&Activity> for Progress {
    fn from(activity: &Activity) -> Self {
        let (done, left) = (activity.done_bytes, activity.left_bytes);
        let total = u128::from(done) + u128::from(left);
        let percent = (u128::from(done) * 100).checked_div(total).unwrap_or(100);
        let rate = activity.bytes_per_second;
        Self {
            kind: activity.kind,
            containers: activity.containers,
            done_bytes: done,
            left_bytes: left,
            done_percent: u8::try_from(percent).expect("at most 100"),
            bytes_per_second: rate,
            seconds_left: (rate > 0).then(|| left.div_ceil(rate)),
        }
    }
}
