//! Transcripts of what the standards allow an initiator, although common ones never do it.

use super::*;
use crate::codec::response;

/// Sends a text request with the F and C bits; returns the response.
fn text_request(talk: &mut Talk, bits: (bool, bool), transfer: u32, text: &str) -> response::Text {
    let request = Request::Text(request::Text {
        immediate: true,
        last: bits.0,
        continues: bits.1,
        lun: Lun(0),
        task: 5,
        transfer,
        command_sn: talk.command_sn,
        expected_status: 0,
        data: Bytes::from(text.to_owned()),
    });
    let mut effects = Vec::new();
    let event = Event::Received(request.encode());
    talk.session.handle(talk.now, event, &mut effects);
    match effects.remove(0) {
        Effect::Send(Response::Text(response)) => response,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_text_exchange_goes_on_under_transfer_tags_until_the_initiator_ends_it() {
    let mut talk = Talk::logged_in(&[]);
    let first = text_request(&mut talk, (false, true), TAG_NONE, "X-a=");
    assert!(!first.last && first.transfer != TAG_NONE && first.data.is_empty());
    let second = text_request(&mut talk, (false, false), first.transfer, "1\0");
    assert!(!second.last && second.transfer != TAG_NONE);
    assert_eq!(second.data, "X-a=NotUnderstood\0");
    let third = text_request(&mut talk, (true, false), second.transfer, "");
    assert!(third.last && third.transfer == TAG_NONE);
}

#[test]
fn the_data_segment_length_may_be_declared_after_login() {
    let mut talk = Talk::logged_in(&[]);
    let key = "MaxRecvDataSegmentLength=512\0";
    let answer = text_request(&mut talk, (true, false), TAG_NONE, key);
    assert!(answer.data.is_empty());
    talk.cdb(1, &[0x28, 0, 0, 0, 0, 0, 0, 0, 3, 0], 3 * 512, &[]);
    talk.finish_operation();
    assert_eq!(talk.log.matches("data-in").count(), 3, "{}", talk.log);
}

#[test]
fn aborting_a_command_that_never_arrived_lets_later_ones_run() {
    let mut talk = Talk::logged_in(&[]);
    let unsent = talk.command(1, &[0; 6], 0);
    talk.cdb(2, &[0; 6], 0, &[]);
    let abort = Request::TaskManagement(request::TaskManagement {
        immediate: true,
        function: 1,
        lun: Lun(0),
        task: 77,
        referenced_task: 1,
        command_sn: talk.command_sn,
        expected_status: 0,
        referenced_command_sn: unsent.command_sn,
    });
    talk.send("abort", &abort);
    talk.send("the aborted command", &Request::Command(unsent));
    talk.send("abort", &abort);
    talk.check(
        "> cdb 00
         > abort
         < function response 0
         < status 00 None
         > the aborted command
         > abort
         < function response 1",
    );
}

#[test]
fn without_a_store_aptpl_is_refused_in_a_registration_and_ignored_elsewhere() {
    let mut talk = Talk::logged_in(&[]);
    let mut reserve_out = |action: u8, keys: [u8; 2], flags: u8| {
        let mut list = [0; 24];
        (list[7], list[15], list[20]) = (keys[0], keys[1], flags);
        talk.cdb(1, &[0x5f, action, 1, 0, 0, 0, 0, 0, 24, 0], 24, &list);
        talk.log.lines().last().unwrap().to_owned()
    };
    assert!(reserve_out(0, [0, 7], 1).contains("sense 5/2600"));
    assert_eq!(reserve_out(0, [0, 7], 0), "< status 00 None");
    assert_eq!(reserve_out(1, [7, 0], 1), "< status 00 None");
}
