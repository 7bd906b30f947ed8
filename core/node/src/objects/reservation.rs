//! [`Reservation`]: how much of its tenant's quota a held bucket asks for, and gives back.
//!
//! Invariants: the root has granted at least what is believed here; the belief never falls below
//! what was promised since the last review; a bucket that has stopped growing keeps no slack.
//! Pure.

/// The least slack: a burst of small objects takes one command to the root, not one each.
const SLACK_BYTES_MIN: u64 = 16 << 20;
/// The most slack, which the tenant's other buckets cannot use meanwhile: about a second of writing.
const SLACK_BYTES_MAX: u64 = 1 << 30;

/// `needed_bytes` with room to grow by an eighth.
pub(super) fn with_slack(needed_bytes: u64) -> u64 {
    needed_bytes.saturating_add((needed_bytes / 8).clamp(SLACK_BYTES_MIN, SLACK_BYTES_MAX))
}

#[derive(Debug)]
pub(super) struct Reservation {
    granted_bytes: u64,
    /// The highest total that was promised since the last review.
    promised_bytes: Option<u64>,
}

impl Reservation {
    pub(super) fn new(granted_bytes: u64) -> Self {
        Self {
            granted_bytes,
            promised_bytes: None,
        }
    }

    pub(super) fn granted_bytes(&self) -> u64 {
        self.granted_bytes
    }

    /// Promises room for `total_bytes`, if the root has granted it.
    pub(super) fn promise(&mut self, total_bytes: u64) -> bool {
        let fits = total_bytes <= self.granted_bytes;
        if fits {
            self.promised_bytes = self.promised_bytes.max(Some(total_bytes));
        }
        fits
    }

    /// The root has recorded this reservation.
    pub(super) fn grant(&mut self, bytes: u64) {
        self.granted_bytes = bytes;
    }

    /// Gives up what is not needed, and returns the reservation to report. That is more than was
    /// granted only if more is stored, which the root never refuses.
    pub(super) fn review(&mut self, stored_bytes: u64, committed_bytes: u64) -> u64 {
        let needed = match self.promised_bytes.take() {
            Some(promised) => with_slack(promised.max(committed_bytes)),
            None => committed_bytes,
        };
        self.granted_bytes = self.granted_bytes.min(needed.max(stored_bytes));
        self.granted_bytes.max(stored_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slack_stays_while_the_bucket_grows_and_is_then_given_back() {
        let mut reservation = Reservation::new(0);
        assert!(!reservation.promise(100));
        reservation.grant(with_slack(100));
        assert!(reservation.promise(100));
        // The promise may not be part of the committed bytes yet.
        assert_eq!(reservation.review(0, 0), with_slack(100));
        assert_eq!(reservation.review(40, 100), 100);
        assert_eq!(reservation.review(40, 40), 40);
        assert!(!reservation.promise(41));
    }

    #[test]
    fn what_is_stored_is_reported_but_not_believed_before_the_root_answers() {
        let mut reservation = Reservation::new(10);
        assert_eq!(reservation.review(50, 80), 50);
        assert_eq!(reservation.granted_bytes(), 10);
    }
}
