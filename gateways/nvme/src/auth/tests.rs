//! A host's side of the exchange, and the controller's answers to right and wrong messages.

use super::*;

const NAMES: (&str, &str) = ("nqn.host", "nqn.subsystem");

pub(crate) fn secrets(host: u8, controller: Option<u8>) -> Secrets {
    let secret = |byte| Secret::new(0, vec![byte; 32]);
    Secrets::new(secret(host), controller.map(secret))
}

/// Negotiate for the transaction 7, with one hash and one group.
pub(crate) fn negotiate(hash: u8, group: u8) -> Vec<u8> {
    let mut message = vec![0, 0, 0, 0, 7, 0, 0, 1, 1, 0, 1, 1, hash];
    message.resize(72, 0);
    message[42] = group;
    message
}

/// Reply to a `challenge` of SHA-256 and the null group, from a host whose secret is this byte.
pub(crate) fn reply(challenge: &[u8], secret: u8, (host, subsystem): (&str, &str)) -> Vec<u8> {
    let names = format!("\x07\0\0HostHost{host}\0{subsystem}");
    let text = [&challenge[16..48], &challenge[12..16], names.as_bytes()].concat();
    let header = [1, 2, 0, 0, 7, 0, 32, 0, 0, 0, 0, 0, 1, 0, 0, 0];
    [
        &header[..],
        &Hash::Sha256.hmac(&[secret; 32], &text),
        &[9; 32],
    ]
    .concat()
}

/// An exchange that has issued its challenge, and the right reply.
fn challenged(controller: Option<u8>, random: u8) -> (Exchange, Vec<u8>) {
    let mut exchange = Exchange::new(secrets(1, controller), NAMES.0, NAMES.1);
    exchange.send(&negotiate(1, 0), &[random; RANDOM_BYTES]);
    let reply = reply(&exchange.receive(), 1, NAMES);
    (exchange, reply)
}

fn outcome(mut exchange: Exchange, messages: &[&[u8]]) -> Option<Result<(), Failure>> {
    for message in messages {
        exchange.send(message, &[0; RANDOM_BYTES]);
        exchange.receive();
    }
    exchange.outcome()
}

#[test]
fn only_the_right_response_in_its_turn_authenticates() {
    let (fresh, right) = (|| challenged(None, 1).0, challenged(None, 1).1);
    assert_eq!(outcome(fresh(), &[&right]), Some(Ok(())));
    let replayed = challenged(None, 2).1;
    assert_eq!(
        outcome(fresh(), &[&replayed]),
        Some(Err(Failure::WrongSecret))
    );
    assert_eq!(
        outcome(fresh(), &[&replayed, &right]),
        Some(Err(Failure::WrongSecret))
    );
    let mut skipping = fresh();
    skipping.send(&[1, 4, 0, 0, 7, 0, 0, 0], &[]);
    assert_eq!(skipping.outcome(), Some(Err(Failure::Sequence)));
    for length in 0..right.len() {
        assert_eq!(
            outcome(fresh(), &[&right[..length]]),
            Some(Err(Failure::Payload))
        );
    }
}

#[test]
fn a_host_that_challenges_gets_a_response_or_a_refusal() {
    let (without, mut asking) = challenged(None, 1);
    asking[8] = 1;
    assert_eq!(
        outcome(without, &[&asking]),
        Some(Err(Failure::NoControllerSecret))
    );
    let mut exchange = challenged(Some(2), 1).0;
    exchange.send(&asking, &[]);
    let text = [
        &[9; 32][..],
        b"\x01\0\0\0\x07\0\0Controllernqn.subsystem\0nqn.host",
    ]
    .concat();
    assert_eq!(exchange.receive()[16..], Hash::Sha256.hmac(&[2; 32], &text));
    assert_eq!(exchange.outcome(), None);
    exchange.send(&[1, 4, 0, 0, 7, 0, 0, 0], &[]);
    assert_eq!(exchange.outcome(), Some(Ok(())));
}

#[test]
fn no_changed_byte_of_negotiate_is_a_panic_or_a_success() {
    let idle = || Exchange::new(secrets(1, None), NAMES.0, NAMES.1);
    assert_eq!(
        outcome(idle(), &[&negotiate(9, 0)]),
        Some(Err(Failure::Hash))
    );
    assert_eq!(
        outcome(idle(), &[&negotiate(1, 5)]),
        Some(Err(Failure::Group))
    );
    for (position, byte) in (0..72).flat_map(|at| [(at, 0), (at, 31), (at, 255)]) {
        let mut message = negotiate(1, 0);
        message[position] = byte;
        assert_ne!(outcome(idle(), &[&message]), Some(Ok(())));
        assert_ne!(outcome(idle(), &[&message[..position]]), Some(Ok(())));
    }
}
