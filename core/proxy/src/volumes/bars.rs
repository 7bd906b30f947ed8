//! [`Bars`]: the clients that one disk refuses, and the sessions that a revert has outdated.
//!
//! A node that was cut off during a revert may still have a session of a client that the revert
//! barred. That session is *ousted*: it is ended, and none of its writes is executed.
//! Pure.

use std::collections::BTreeSet;

use hedgerow_env::Generation;

use super::clients::Clients;

/// By how much a revert raises a disk's generation.
const REVERT_RISES: u64 = 2;

/// Names are in lower case.
#[derive(Debug)]
pub(super) struct Bars {
    barred: Vec<String>,
    /// The disk's generation in the entry that they are from.
    generation: Generation,
    /// Those that still have a session from before the revert.
    ousted: BTreeSet<String>,
}

impl Bars {
    pub(super) fn new(generation: Generation) -> Self {
        Self {
            barred: Vec::new(),
            generation,
            ousted: BTreeSet::new(),
        }
    }

    pub(super) fn is_barred(&self, client: &str) -> bool {
        self.barred.iter().any(|barred| barred == client)
    }

    pub(super) fn is_ousted(&self, client: &str) -> bool {
        self.ousted.contains(client)
    }

    /// Whether no later entry is known than one of `generation`.
    pub(super) fn is_current(&self, generation: Generation) -> bool {
        generation >= self.generation
    }

    /// Whether a revert fits between the last entry and an attach that led to `granted`.
    pub(super) fn may_lack_revert(&self, granted: Generation) -> bool {
        granted.0 > self.generation.0 + REVERT_RISES
    }

    /// Takes in the bars of an entry, unless a later one is known. Returns whether any session is
    /// ousted.
    pub(super) fn update(
        &mut self,
        generation: Generation,
        barred: Vec<String>,
        clients: &Clients,
    ) -> bool {
        if generation.0 >= self.generation.0 + REVERT_RISES {
            let connected = clients.with_sessions().filter(|one| barred.contains(one));
            self.ousted.extend(connected.cloned());
        }
        if self.is_current(generation) {
            (self.generation, self.barred) = (generation, barred);
        }
        !self.ousted.is_empty()
    }

    /// A session of `client` has ended, and `clients` knows that.
    pub(super) fn left(&mut self, client: &str, clients: &Clients) {
        if !clients.with_sessions().any(|one| one == client) {
            self.ousted.remove(client);
        }
    }

    /// Whether a session is ousted and has not ended yet.
    pub(super) fn has_ousted(&self) -> bool {
        !self.ousted.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Instant;

    use super::*;

    #[test]
    fn a_session_that_a_revert_has_barred_is_ousted_until_it_ends() {
        let start = Instant::default();
        let (mut clients, mut bars) = (
            Clients::new(BTreeSet::new(), start),
            Bars::new(Generation(5)),
        );
        clients.enter("old");
        clients.enter("new");
        assert!(!bars.may_lack_revert(Generation(7)) && bars.may_lack_revert(Generation(8)));
        assert!(bars.update(Generation(8), vec!["old".into()], &clients));
        bars.update(Generation(5), Vec::new(), &clients);
        assert!(bars.is_barred("old") && bars.is_ousted("old") && !bars.is_ousted("new"));

        assert!(bars.has_ousted());
        clients.leave("old");
        bars.left("old", &clients);
        assert!(bars.is_barred("old") && !bars.has_ousted());
    }
}
