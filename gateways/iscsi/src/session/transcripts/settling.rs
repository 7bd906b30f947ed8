//! Transcripts of answers that wait until everything begun before is settled.

use super::*;
use crate::session::management::RESETS_MAX;

#[test]
fn a_session_has_only_so_many_resets_under_way() {
    let mut talk = Talk::logged_in(&[]);
    for _ in 0..RESETS_MAX {
        talk.manage(5, 0);
    }
    talk.log.clear();
    talk.manage(6, 0);
    talk.check("> function 6\n < function response 255");
    talk.settle();
    talk.manage(5, 0);
    assert_eq!(talk.settlements.len(), RESETS_MAX);
}

#[test]
fn a_reset_and_a_second_login_wait_for_the_device_and_say_when_it_is_not_settled() {
    let mut talk = Talk::logged_in(&[]);
    talk.manage(5, 0);
    talk.check("> function 5\n < await 0 operations, 1 units");
    talk.give_up();
    talk.check("> not settled\n < function response 255");
    talk.manage(5, 0);
    talk.settle();
    talk.check(
        "> function 5
         < await 0 operations, 1 units
         > settled
         < function response 0",
    );

    let mut new = Talk::new((Arc::clone(&talk.targets), Arc::clone(&talk.disk)));
    let keys = [("InitiatorName", "iqn.x:me"), ("TargetName", TARGET)];
    new.login(1, Some(3), &keys);
    new.give_up();
    new.check(
        "> login
         < await 0 operations, 1 sessions, 1 units
         > not settled
         < login 0x0301 stage 1
         < close: login refused with status 0x0301: what the former session began is not settled yet",
    );
}

#[test]
fn a_second_login_of_the_same_port_waits_for_the_first_session_to_end() {
    let mut old = Talk::logged_in(&[]);
    old.write(1, 0, 1, 512, true);
    old.log.clear();
    let mut new = Talk::new((Arc::clone(&old.targets), Arc::clone(&old.disk)));
    new.login(
        1,
        Some(3),
        &[("InitiatorName", "iqn.x:me"), ("TargetName", TARGET)],
    );
    new.check("> login\n < await 0 operations, 1 sessions, 1 units");

    old.event(Event::Woken);
    old.event(Event::Disconnected);
    old.finish_operation();
    old.check(
        "< close: the initiator logged in anew
         < await 1 operations
         > operation done
         < ended",
    );
    new.settle();
    assert!(new.log.contains("login 0x0000 stage 3"), "{}", new.log);
}

const REGISTER: u8 = 0;
const PREEMPT_AND_ABORT: u8 = 5;

fn reserve_out(talk: &mut Talk, action: u8, key: u64, action_key: u64) {
    let list = [key, action_key, 0].map(u64::to_be_bytes).concat();
    talk.cdb(1, &[0x5f, action, 1, 0, 0, 0, 0, 0, 24, 0], 24, &list);
}

/// The victim has nothing under way here, but may have at the node that had the disk before.
fn preempting() -> Talk {
    let mut talk = Talk::logged_in(&[]);
    let mut victim = Talk::new((Arc::clone(&talk.targets), Arc::clone(&talk.disk)));
    let keys = [("InitiatorName", "iqn.x:victim"), ("TargetName", TARGET)];
    victim.login(1, Some(3), &keys);
    victim.cdb(99, &[0; 6], 0, &[]);
    reserve_out(&mut victim, REGISTER, 0, 7);
    reserve_out(&mut talk, REGISTER, 0, 8);
    talk.log.clear();

    reserve_out(&mut talk, PREEMPT_AND_ABORT, 8, 7);
    talk.check("> cdb 5f\n < await 0 operations, 1 units");
    talk
}

#[test]
fn preempt_and_abort_is_answered_when_the_device_has_settled() {
    let mut talk = preempting();
    talk.settle();
    talk.check("> settled\n < status 00 None");
}

#[test]
fn preempt_and_abort_fails_when_the_device_does_not_settle() {
    let mut talk = preempting();
    talk.give_up();
    talk.check("> not settled\n < status 02 sense b/0000 None");
    // No victim is left, and still there is no GOOD without a fence.
    reserve_out(&mut talk, PREEMPT_AND_ABORT, 8, 8);
    talk.check("> cdb 5f\n < await 0 operations, 1 units");
}
