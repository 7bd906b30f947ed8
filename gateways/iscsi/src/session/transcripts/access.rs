//! Transcripts of access control: LUN masking, SHA-256 and mutual CHAP, and the limit on failures.

use std::sync::Mutex;

use super::*;
use crate::port::{Admission, OpenError, TargetDescription};

const NAMES: [(&str, &str); 2] = [("InitiatorName", "IQN.x:me"), ("TargetName", TARGET)];
/// `printf '\x09correct-horse-battery'`, then 16 bytes 0x09, through `openssl dgst -sha256`.
const INITIATOR_PROOF: &str = "0xda0894ae290e61346807786244e75002842d0070e526e09ea02726fafa57d4c6";
/// `printf '\x2aanother-long-secret\x01\x02\x03\x04' | openssl dgst -sha256`.
const TARGET_PROOF: &str = "0xb274b00876f1006d5ef5aefd95ac257a814c7c6537a284b8c6b593ac2001b7e4";

/// One target that is visible to one peer.
struct Masked {
    targets: MemoryCatalog,
    allowed: Mutex<Peer>,
}

impl TargetCatalog for Masked {
    fn target_names(&self) -> Vec<String> {
        self.targets.target_names()
    }

    fn find(&self, name: &str) -> Option<TargetDescription> {
        self.targets.find(name)
    }

    fn is_visible(&self, _name: &str, peer: &Peer) -> bool {
        *self.allowed.lock().unwrap() == *peer
    }

    fn admit(&self, target: &TargetDescription, _initiator: &str) -> Result<Admission, OpenError> {
        Ok(Admission::of_device(Arc::clone(&target.units[&0].device)))
    }
}

struct Portal {
    catalog: Arc<Masked>,
    targets: Arc<Targets>,
    disk: Arc<MemoryDisk>,
}

impl Portal {
    /// Its target is visible to the initiator of [`Talk`].
    fn new(chap: Option<ChapCredentials>) -> Self {
        let catalog = Arc::new(Masked {
            targets: MemoryCatalog::default(),
            allowed: Mutex::new(Peer::at("192.0.2.7").named("iqn.x:me")),
        });
        let portal = Self {
            targets: Arc::new(Targets::new(catalog.clone())),
            disk: Arc::new(MemoryDisk::new(Geometry::new(512, 8))),
            catalog,
        };
        portal.set_chap(chap);
        portal
    }

    fn set_chap(&self, chap: Option<ChapCredentials>) {
        self.catalog
            .targets
            .export(TARGET, self.disk.clone(), [1; 16], chap);
    }

    fn mask(&self) {
        *self.catalog.allowed.lock().unwrap() = Peer::at("192.0.2.8").named("iqn.x:me");
    }

    fn talk(&self) -> Talk {
        Talk::new((Arc::clone(&self.targets), Arc::clone(&self.disk)))
    }

    /// A login that has been sent a SHA-256 challenge.
    fn challenged(&self) -> Talk {
        let mut talk = self.talk();
        talk.login(0, Some(1), &[NAMES[0], NAMES[1], ("AuthMethod", "CHAP")]);
        talk.log.clear();
        talk.login(0, None, &[("CHAP_A", "8,7,6,5")]);
        talk
    }

    fn discover(&self, what: &str) -> String {
        let mut talk = self.talk();
        talk.login(1, Some(3), &[NAMES[0], ("SessionType", "Discovery")]);
        talk.log.clear();
        let request = request::Text {
            immediate: true,
            last: true,
            continues: false,
            lun: Lun(0),
            task: 1,
            transfer: TAG_NONE,
            command_sn: 1,
            expected_status: 0,
            data: Bytes::from(text::write(&[("SendTargets", what)])),
        };
        talk.send("text", &Request::Text(request));
        talk.log
    }

    /// What a session does once the portal has looked at the rules again.
    fn recheck(&self, talk: &mut Talk, expected: &str) {
        talk.log.clear();
        self.targets.withdraw_missing();
        talk.event(Event::Woken);
        talk.check(expected);
    }
}

fn accounts(initiator: &[u8], target: &[u8]) -> Option<ChapCredentials> {
    let account = |user: &str, secret: &[u8]| ChapAccount {
        user: user.to_owned(),
        secret: secret.to_vec(),
    };
    Some(ChapCredentials {
        initiator: account("alice", initiator),
        target: Some(account("storage", target)),
    })
}

fn guarded() -> Option<ChapCredentials> {
    accounts(SECRET, b"another-long-secret")
}

fn prove(talk: &mut Talk, proof: &str) {
    talk.log.clear();
    talk.login(0, Some(3), &[("CHAP_N", "alice"), ("CHAP_R", proof)]);
}

const REVOKED: &str = "< async 2\n< close: the node no longer admits this session";

#[test]
fn a_masked_target_looks_like_one_that_does_not_exist() {
    let portal = Portal::new(guarded());
    assert!(portal.discover("All").contains(TARGET));
    portal.mask();
    assert_eq!(portal.discover("All"), portal.discover("iqn.none"));
    assert_eq!(portal.discover(TARGET), portal.discover("iqn.none"));
    for target in [TARGET, "iqn.none"] {
        let mut talk = portal.talk();
        talk.login(0, Some(1), &[NAMES[0], ("TargetName", target)]);
        talk.check(
            "> login
             < login 0x0203 stage 0
             < close: login refused with status 0x0203: no such target, or host not admitted",
        );
    }
}

#[test]
fn a_session_ends_when_a_rule_no_longer_allows_it() {
    let changes: [fn(&Portal); 2] = [Portal::mask, |portal| portal.set_chap(guarded())];
    for change in changes {
        let portal = Portal::new(None);
        let mut talk = portal.talk();
        talk.log_in(&[]);
        portal.recheck(&mut talk, "");
        change(&portal);
        portal.recheck(&mut talk, REVOKED);
    }

    let portal = Portal::new(guarded());
    let mut talk = portal.challenged();
    prove(&mut talk, INITIATOR_PROOF);
    for harmless in [guarded(), None, accounts(SECRET, b"a-new-target-secret")] {
        portal.set_chap(harmless);
        portal.recheck(&mut talk, "");
    }
    portal.set_chap(accounts(b"a-rotated-secret", b"another-long-secret"));
    portal.recheck(&mut talk, REVOKED);
}

#[test]
fn while_a_secret_is_unavailable_logins_retry_and_only_sessions_of_its_user_stay() {
    let unavailable = |user: &str| {
        let (initiator, target) = (ChapAccount::unavailable(user.into()), None);
        Some(ChapCredentials { initiator, target })
    };
    let portal = Portal::new(guarded());
    let (mut session, mut halfway) = (portal.challenged(), portal.challenged());
    prove(&mut session, INITIATOR_PROOF);
    portal.set_chap(unavailable("alice"));
    portal.recheck(&mut session, "");
    prove(&mut halfway, INITIATOR_PROOF);
    let mut new = portal.talk();
    new.login(
        0,
        Some(1),
        &[NAMES[0], NAMES[1], ("AuthMethod", "CHAP,None")],
    );
    for log in [halfway.log, new.log] {
        assert!(log.contains("refused with status 0x0301"), "{log}");
    }
    portal.set_chap(unavailable("bob"));
    portal.recheck(&mut session, REVOKED);
}

#[test]
fn a_login_is_judged_by_the_rules_at_its_end() {
    let changes: [fn(&Portal); 2] = [Portal::mask, |portal| portal.set_chap(guarded())];
    for (change, status) in changes.into_iter().zip(["0x0203", "0x0201"]) {
        let portal = Portal::new(None);
        let mut talk = portal.talk();
        talk.login(0, Some(1), &[NAMES[0], NAMES[1], ("AuthMethod", "None")]);
        change(&portal);
        talk.login(1, Some(3), &[]);
        let refusal = format!("refused with status {status}");
        assert!(talk.log.contains(&refusal), "{}", talk.log);
    }
}

#[test]
fn both_sides_prove_themselves_with_sha_256() {
    let mut talk = Portal::new(guarded()).challenged();
    let keys = [
        ("CHAP_N", "alice"),
        ("CHAP_R", INITIATOR_PROOF),
        ("CHAP_I", "42"),
        ("CHAP_C", "0x01020304"),
    ];
    talk.login(0, Some(1), &keys);
    talk.check(&format!(
        "> login
         < login 0x0000 stage 0 CHAP_A=7 CHAP_I=9 CHAP_C=0x09090909090909090909090909090909
         > login
         < login 0x0000 stage 1 CHAP_N=storage CHAP_R={TARGET_PROOF}"
    ));
}

#[test]
fn a_response_of_another_algorithm_or_of_the_targets_own_secret_is_refused() {
    let mut talk = Portal::new(guarded()).challenged();
    let md5 = text::hexadecimal_value(&chap::response(9, SECRET, &[9; 16]));
    prove(&mut talk, &md5);
    assert!(talk.log.contains("0x0201: wrong CHAP user or secret"));

    let mut talk = Portal::new(accounts(SECRET, SECRET)).challenged();
    prove(&mut talk, INITIATOR_PROOF);
    assert!(
        talk.log
            .contains("0x0201: initiator and target have the same")
    );
}

#[test]
fn after_many_failures_no_secret_is_tried_for_a_while() {
    let portal = Portal::new(guarded());
    let (mut early, mut late) = (portal.challenged(), portal.challenged());
    for _ in 0..20 {
        let mut talk = portal.challenged();
        prove(&mut talk, "0x00");
        assert!(talk.log.contains("0x0201"), "{}", talk.log);
    }
    prove(&mut early, INITIATOR_PROOF);
    early.check(
        "> login
         < login 0x0301 stage 0
         < close: login refused with status 0x0301: too many failed logins from this address",
    );
    late.now = late.now + Duration::from_secs(3);
    prove(&mut late, INITIATOR_PROOF);
    assert!(late.log.contains("login 0x0000 stage 3"), "{}", late.log);
}

#[test]
fn an_initiator_that_answers_no_ping_is_lost_and_one_that_hangs_up_is_not() {
    let portal = Portal::new(None);
    let lost = || portal.disk.state().lost_clients;
    let mut gone = portal.talk();
    gone.log_in(&[]);
    gone.event(Event::Disconnected);
    assert_eq!(lost(), 0);
    let mut silent = portal.talk();
    silent.log_in(&[]);
    for _ping_and_its_time_out in 0..2 {
        silent.now = silent.session.deadline().unwrap();
        silent.event(Event::Tick);
    }
    assert_eq!(lost(), 1, "{}", silent.log);
}
