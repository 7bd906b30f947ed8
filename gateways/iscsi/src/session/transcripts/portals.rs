//! Transcripts of one disk behind two portals: port identity, ALUA, reservations and resets.

use super::hosts::{CONFLICT, GOOD, Site};
use super::*;
use crate::describe_reservations;

const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const CLEAR: u8 = 3;
const PREEMPT: u8 = 4;
const PREEMPT_AND_ABORT: u8 = 5;
const APTPL: u8 = 1;
const ALL_TG_PT: u8 = 4;
const RESERVE_6: [u8; 6] = [0x16, 0, 0, 0, 0, 0];
const REPORT_GROUPS: [u8; 12] = [0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
const SET_GROUPS: [u8; 12] = [0xa4, 0x0a, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0];

fn persist_in(talk: &mut Talk, action: u8) -> Vec<u8> {
    talk.ask(&[0x5e, action, 0, 0, 0, 0, 0, 4, 0, 0])
}

/// `a` holds a write exclusive reservation through port 1; `b` is registered through port 2.
fn reserved(site: &Site) -> (Talk, Talk) {
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    assert_eq!(a.persist(REGISTER, [0, 7], APTPL), GOOD);
    assert_eq!(b.persist(REGISTER, [0, 8], APTPL), GOOD);
    assert_eq!(a.persist(RESERVE, [7, 0], 0), GOOD);
    (a, b)
}

#[test]
fn each_portal_is_a_port_of_its_own_and_names_the_others() {
    let site = Site::new();
    let mut talk = site.talk(2);
    talk.login(
        1,
        Some(3),
        &[("InitiatorName", "iqn.x:a"), ("TargetName", TARGET)],
    );
    assert!(talk.log.contains("TargetPortalGroupTag=2"), "{}", talk.log);
    assert_eq!(talk.ask(&[0x12, 0, 0, 0, 96, 0])[5], 0x38, "TPGS and 3PC");
    let page = talk.ask(&[0x12, 1, 0x83, 1, 0, 0]);
    let has = |part: &[u8]| page.windows(part.len()).any(|window| window == part);
    assert!(has(&[0x94, 0, 4, 0, 0, 0, 2]) && has(&[0x95, 0, 4, 0, 0, 0, 2]) && has(b",t,0x0002"));

    let ask = Request::Text(request::Text {
        immediate: true,
        last: true,
        continues: false,
        lun: Lun(0),
        task: 4,
        transfer: TAG_NONE,
        command_sn: 2,
        expected_status: 0,
        data: Bytes::from_static(b"SendTargets=\0"),
    });
    let mut first = site.host("iqn.x:a", 1);
    first.send("SendTargets", &ask);
    let both = "TargetAddress=192.0.2.1:3260,1 TargetAddress=192.0.2.2:3260,2";
    assert!(first.log.contains(both), "{}", first.log);
}

#[test]
fn a_standby_port_says_so_until_it_is_made_active() {
    let site = Site::new();
    site.ports.set_owner(1);
    let mut first = site.host("iqn.x:a", 1);
    let mut second = site.talk(2);
    second.login(
        1,
        Some(3),
        &[("InitiatorName", "iqn.x:a"), ("TargetName", TARGET)],
    );
    assert_eq!([second.test(), second.test()], ["6/2900", "2/040b"]);
    assert_eq!(second.fill(0, 1), "2/040b");
    assert_eq!(second.ask(&[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0]).len(), 8);
    let group = |state, id| [state, 0x0f, 0, id, 0, 0, 0, 1, 0, 0, 0, id];
    let groups = [&[0, 0, 0, 24][..], &group(0, 1), &group(2, 2)].concat();
    assert_eq!(second.ask(&REPORT_GROUPS), groups);

    for impossible in [[0, 0, 0, 9], [2, 0, 0, 1], [3, 0, 0, 2]] {
        assert_eq!(
            second.tell(&SET_GROUPS, &[[0; 4], impossible].concat()),
            "5/2600"
        );
    }
    // The first port's write is under way when the second takes the disk.
    first.write(1, 0, 1, 512, true);
    assert_eq!(second.tell(&SET_GROUPS, &[0, 0, 0, 0, 0, 0, 0, 2]), GOOD);
    assert_eq!(second.fill(0, 1), GOOD);
    assert_eq!(
        [first.run(), first.test(), first.test()],
        ["2/040b", "6/2a06", "2/040b"]
    );
    first.manage(5, 0);
    assert_eq!(first.run(), "< function response 0");
}

#[test]
fn a_reservation_holds_at_every_portal_and_after_their_restart() {
    let mut site = Site::new();
    let (mut a, mut b) = reserved(&site);
    // The second portal's copy does not show the reservation yet.
    assert_eq!(
        [b.fill(0, 2), b.fill(0, 2), a.fill(0, 1)],
        [CONFLICT, CONFLICT, GOOD]
    );
    assert_eq!(persist_in(&mut a, 3), persist_in(&mut b, 3));
    assert_eq!(
        persist_in(&mut b, 2)[2..4],
        [0x05, 0x81],
        "ATP_C, PTPL_C and PTPL_A"
    );

    site.restart();
    assert_eq!(site.host("iqn.x:b", 2).fill(0, 2), CONFLICT);
    assert_eq!(
        site.host("iqn.x:a", 2).fill(0, 2),
        CONFLICT,
        "another I_T nexus"
    );
    assert_eq!(site.host("iqn.x:a", 1).fill(0, 1), GOOD);
}

#[test]
fn a_stale_copy_refuses_nobody() {
    let site = Site::new();
    let (mut a, mut b) = reserved(&site);
    assert_eq!(b.fill(0, 2), CONFLICT);
    assert_eq!(a.persist(REGISTER, [7, 0], 0), GOOD);
    assert_eq!(b.fill(0, 2), GOOD);
}

#[test]
fn a_preempted_hosts_write_in_flight_never_lands() {
    for action in [PREEMPT, PREEMPT_AND_ABORT] {
        let site = Site::new();
        let (mut a, mut b) = reserved(&site);
        a.write(1, 3, 1, 512, true);
        assert_eq!(a.operations.len(), 1);
        assert_eq!(b.persist(action, [8, 7], 0), GOOD);
        assert_eq!([a.run(), a.fill(3, 1)], ["6/2a05", CONFLICT]);
        assert_eq!(b.peek(3), 0);
    }
}

#[test]
fn concurrent_registrations_at_two_portals_both_count() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    let list = [0, 7, 0].map(u64::to_be_bytes).concat();
    a.cdb(1, &[0x5f, REGISTER, 0, 0, 0, 0, 0, 0, 24, 0], 24, &list);
    // It has read version 0, and stores after the other has made version 1.
    let read = a.session.take_errands().remove(0);
    let result = now(read.job.run(&*read.device, read.tag));
    a.session.complete(read.operation, result, &mut Vec::new());
    assert_eq!([b.persist(REGISTER, [0, 8], 0), a.run()], [GOOD, GOOD]);
    let keys = [0x2_0000_0010, 7, 8].map(u64::to_be_bytes).concat();
    assert_eq!(persist_in(&mut b, 0), keys);
}

#[test]
fn all_target_ports_are_registered_and_told_at_once() {
    let site = Site::new();
    let [mut first, mut second] = [1, 2].map(|id| site.host("iqn.x:a", id));
    let mut b = site.host("iqn.x:b", 1);
    assert_eq!(first.persist(REGISTER, [0, 7], ALL_TG_PT), GOOD);
    assert_eq!(second.persist(REGISTER, [0, 9], ALL_TG_PT), CONFLICT);
    assert_eq!(second.persist(RESERVE, [7, 0], 0), GOOD);
    assert_eq!(
        [first.fill(0, 1), second.fill(0, 1), b.fill(0, 1)],
        [GOOD, GOOD, CONFLICT]
    );
    assert_eq!(persist_in(&mut b, 3)[20], 0x03, "ALL_TG_PT and R_HOLDER");

    assert_eq!(
        [b.persist(REGISTER, [0, 8], 0), b.persist(CLEAR, [8, 0], 0)],
        [GOOD, GOOD]
    );
    for path in [&mut first, &mut second] {
        assert_eq!(
            [path.persist(RESERVE, [7, 0], 0), path.test()],
            ["6/2a03", GOOD]
        );
    }
}

#[test]
fn register_and_move_hands_the_reservation_to_another_nexus() {
    let site = Site::new();
    let (mut a, _) = reserved(&site);
    let mut c = site.host("iqn.x:c", 2);
    let mut hand_over = |port: u8, name: &[u8; 28]| {
        let keys = [7, 9].map(u64::to_be_bytes).concat();
        let list = [
            &keys[..],
            &[0, 3, 0, port, 0, 0, 0, 32, 0x45, 0, 0, 28],
            name,
        ]
        .concat();
        a.tell(&[0x5f, 7, 1, 0, 0, 0, 0, 0, 56, 0], &list)
    };
    assert_eq!(hand_over(3, b"iqn.x:c,i,0x800000000007\0\0\0\0"), "5/2600");
    assert_eq!(
        hand_over(2, b"iqn.x:c,i,0x8000000000\0\0\0\0\0\0"),
        "5/2600"
    );
    assert_eq!(hand_over(1, b"iqn.x:a,i,0x800000000007\0\0\0\0"), "5/2600");
    assert_eq!(hand_over(2, b"IQN.x:c,i,0x800000000007\0\0\0\0"), GOOD);
    assert_eq!([a.fill(0, 1), c.fill(0, 1)], [CONFLICT, GOOD]);
    assert_eq!(
        persist_in(&mut a, 0)[8..],
        [8, 9].map(u64::to_be_bytes).concat()
    );
}

#[test]
fn an_unknown_format_fences_everybody() {
    let site = Site::new();
    let (mut a, mut b) = reserved(&site);
    let store = |version, bytes| now(site.ports.port(1).change_reservations(version, bytes));
    store(3, Bytes::from_static(b"\x02")).unwrap();
    assert_eq!(
        [a.fill(0, 1), b.persist(CLEAR, [8, 0], 0)],
        [CONFLICT, CONFLICT]
    );
}

#[test]
fn an_operators_clear_is_a_clear() {
    let site = Site::new();
    let (mut a, _) = reserved(&site);
    now(site.ports.port(1).change_reservations(3, Bytes::new())).unwrap();
    assert_eq!(
        [a.persist(RESERVE, [7, 0], 0), a.fill(0, 1)],
        ["6/2a03", GOOD]
    );
}

#[test]
fn reserve_6_holds_at_every_portal_until_a_reset_or_the_end_of_its_session() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    assert_eq!(
        [a.tell(&RESERVE_6, &[]), b.tell(&RESERVE_6, &[])],
        [GOOD, CONFLICT]
    );
    assert_eq!(
        [b.test(), b.fill(0, 1), a.test()],
        [CONFLICT, CONFLICT, GOOD]
    );

    a.write(1, 3, 1, 512, true);
    b.manage(5, 0);
    assert_eq!(b.run(), "< function response 0");
    assert_eq!([a.run(), b.test()], ["6/2903", "6/2903"]);
    assert_eq!(b.peek(3), 0, "the reset has fenced the write");

    assert_eq!([b.tell(&RESERVE_6, &[]), a.fill(0, 1)], [GOOD, CONFLICT]);
    b.event(Event::Disconnected);
    now(b.session.depart());
    assert_eq!(a.fill(0, 1), GOOD);
}

#[test]
fn commands_that_a_reset_stops_before_they_begin_can_all_be_retried() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    b.manage(5, 0);
    assert_eq!(b.run(), "< function response 0");
    // The first portal learns of the reset only from its device.
    a.write(1, 3, 1, 512, true);
    a.write(2, 4, 1, 512, true);
    a.finish_operation();
    assert!(a.log.contains("sense 6/2903"), "{}", a.log);
    let second = a.run();
    assert!(second.starts_with("< status 08"), "BUSY, not {second}");
    assert_eq!([a.peek(3), a.peek(4)], [0, 0]);
}

#[test]
fn reserve_6_does_not_outlive_its_portal() {
    let mut site = Site::new();
    assert_eq!(site.host("iqn.x:a", 1).tell(&RESERVE_6, &[]), GOOD);
    site.restart();
    let _same_port_new_session = site.host("iqn.x:a", 1);
    assert_eq!(site.host("iqn.x:b", 2).fill(0, 1), GOOD);
}

#[test]
fn reservations_in_memory_are_stored_after_an_upgrade() {
    let site = Site::new();
    let catalog = &site.portals[1].0;
    catalog.export(TARGET, site.disk.clone(), [1; 16], None);
    let mut a = site.host("iqn.x:a", 2);
    assert_eq!(
        [
            a.persist(REGISTER, [0, 7], 0),
            a.persist(RESERVE, [7, 0], 0)
        ],
        [GOOD, GOOD]
    );

    catalog.export(TARGET, site.ports.port(2), [1; 16], None);
    assert_eq!(
        [site.host("iqn.x:b", 2).fill(0, 1), a.fill(0, 1)],
        [CONFLICT, GOOD]
    );
    let stored = site.ports.port(1).reservations().unwrap();
    let summary = describe_reservations(&stored.bytes).unwrap();
    assert_eq!((summary.kind, summary.registrations[0].key), (Some(1), 7));
    assert_eq!(site.host("iqn.x:c", 1).fill(0, 1), CONFLICT);
}

#[test]
fn each_session_is_warned_once_when_the_threshold_is_reached() {
    let site = Site::new();
    site.ports.set_threshold(128 << 10);
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    assert_eq!([a.fill(0, 1), a.fill(128, 1)], [GOOD, GOOD]);
    assert_eq!(
        [a.fill(1, 1), a.fill(1, 1), b.test(), b.test()],
        ["6/3807", GOOD, "6/3807", GOOD]
    );
    site.ports.set_threshold(192 << 10);
    assert_eq!(a.test(), GOOD);
    site.ports.set_threshold(64 << 10);
    assert_eq!(a.test(), "6/3807");
}

#[test]
fn a_deleted_disk_says_so_before_its_session_ends() {
    let site = Site::new();
    let mut a = site.host("iqn.x:a", 1);
    let (catalog, targets) = &site.portals[0];
    catalog.remove(TARGET);
    targets.withdraw_missing();
    a.event(Event::Woken);
    a.now = a.now + (DELETED_LINGER - Duration::from_secs(1));
    assert_eq!([a.test(), a.fill(0, 1)], ["5/2500", "5/2500"]);
    assert_eq!(a.ask(&[0x12, 0, 0, 0, 96, 0])[0], 0x7f);
    a.now = a.session.deadline().unwrap();
    a.event(Event::Tick);
    a.check("< async 2\n< close: the target was withdrawn");
}
