//! The proof that an initiator still uses its session.

use super::*;

/// A session whose device has asked for a proof from a second after the login on.
fn pinged() -> Talk {
    let mut talk = Talk::logged_in(&[]);
    talk.now = talk.now + Duration::from_secs(1);
    talk.write(1, 0, 1, 512, true);
    talk.log.clear();
    for _ in 0..2 {
        let mut effects = Vec::new();
        talk.session.request_echo(talk.now, talk.now, &mut effects);
        talk.perform(effects);
    }
    talk.check("< nop-in asks true");
    talk
}

impl Talk {
    fn nop_out(&mut self, transfer: u32, expected_status: u32) {
        let nop = request::NopOut {
            immediate: true,
            lun: Lun(0),
            task: TAG_NONE,
            transfer,
            command_sn: self.command_sn,
            expected_status,
            data: Bytes::new(),
        };
        self.send("nop-out", &Request::NopOut(nop));
    }

    fn has_echoed(&self) -> bool {
        self.session.echo_after(None) == Some(self.now)
    }
}

#[test]
fn a_login_proves_only_what_is_older_and_a_ping_needs_its_own_answer() {
    let mut talk = pinged();
    assert_eq!(talk.session.echo_after(None), Some(Instant::default()));
    talk.nop_out(2, 0);
    assert!(!talk.has_echoed());
    talk.nop_out(1, 0);
    assert!(talk.has_echoed());
}

#[test]
fn an_echo_counts_only_when_the_aborted_writes_have_ended() {
    let mut talk = pinged();
    talk.manage(1, 1);
    talk.nop_out(1, 0);
    assert!(!talk.has_echoed());
    let operation = talk.operations.remove(0).operation;
    talk.end_operation(operation, Err(BlockError::Cancelled));
    assert!(talk.has_echoed());
}

#[test]
fn an_initiator_that_ignores_pings_proves_itself_by_acknowledging_a_later_status() {
    let mut talk = pinged();
    let Phase::Full(full) = &talk.session.phase else {
        panic!("it has logged in");
    };
    let status_sn = full.counters().status;
    talk.nop_out(TAG_NONE, status_sn);
    assert!(!talk.has_echoed());
    let operation = talk.operations.remove(0).operation;
    talk.end_operation(operation, Err(BlockError::Busy));
    talk.nop_out(TAG_NONE, status_sn + 1);
    assert!(talk.has_echoed());
}

#[test]
fn a_session_that_is_asked_to_end_proves_nothing() {
    let mut talk = pinged();
    talk.targets.close_all();
    talk.nop_out(1, 0);
    assert_eq!(talk.session.echo_after(None), None);
}
