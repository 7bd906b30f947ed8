//! [`Exchange`]: the controller's side of DH-HMAC-CHAP on one queue (base specification 2.0, 8.13).
//!
//! The host sends Negotiate, reads Challenge, sends Reply, reads Success1, and sends Success2 if it
//! has challenged the controller.
//! Invariants: the controller proves its secret only to a host that has proved its own; a challenge
//! is answered at most once; a host that challenges a controller without a secret is refused, since
//! Linux would accept a success without a response.
//! Does not: do I/O or draw randomness, or start TLS.

mod dh;
mod keys;
#[cfg(test)]
pub(crate) mod tests;

use hedgerow_env::mutants::{Mutant, active};
use subtle::ConstantTimeEq as _;

use self::dh::{EXPONENT_BYTES, Group};
use self::keys::Hash;
pub use self::keys::{Secret, Secrets};
use crate::command::field;

/// The Fabrics command types that carry the messages.
pub(crate) const SEND: u8 = 0x05;
pub(crate) const RECEIVE: u8 = 0x06;
/// Their bytes 41 to 43: SPSP0, SPSP1, and the security protocol of NVMe.
pub(crate) const PROTOCOL: [u8; 3] = [1, 1, 0xe9];
/// The longest buffer of either. Linux uses 4 KiB.
pub(crate) const MESSAGE_BYTES_MAX: u32 = 8 << 10;
/// The randomness for a challenge: its sequence number, its value, and a private exponent.
pub(crate) const RANDOM_BYTES: usize = 4 + 64 + EXPONENT_BYTES;

/// The type and the id of each message.
const NEGOTIATE: [u8; 2] = [0, 0];
const FAILURE2: [u8; 2] = [0, 0xf0];
const FAILURE1: [u8; 2] = [0, 0xf1];
const CHALLENGE: [u8; 2] = [1, 1];
const REPLY: [u8; 2] = [1, 2];
const SUCCESS1: [u8; 2] = [1, 3];
const SUCCESS2: [u8; 2] = [1, 4];
/// The id of DH-HMAC-CHAP among the protocols that Negotiate offers, and the length of an offer.
const DH_HMAC_CHAP: u8 = 1;
const OFFER_BYTES: usize = 64;
/// An offer has room for so many hashes, and then for so many groups.
const LIST_MAX: usize = 30;
/// Where the values of Challenge, Reply and Success1 begin.
const HEADER_BYTES: usize = 16;

/// Why an exchange has failed. The text goes into the node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the host's secret is wrong")]
    WrongSecret,
    #[error("the host asks for a controller secret, and the disk has none")]
    NoControllerSecret,
    #[error("the host has given up; its controller secret may be wrong")]
    Abandoned,
    #[error("the host does not offer DH-HMAC-CHAP")]
    Protocol,
    #[error("the host asks for TLS, which NVMe/TCP does not have here")]
    SecureChannel,
    #[error("the host offers none of SHA-256, SHA-384 and SHA-512")]
    Hash,
    #[error("the host offers no group of up to 4096 bits")]
    Group,
    #[error("a message is malformed")]
    Payload,
    #[error("a message is out of order")]
    Sequence,
}

impl Failure {
    /// Whether the host and the disk have different secrets, as they do during every change.
    pub(crate) const fn is_mismatch(self) -> bool {
        matches!(self, Self::WrongSecret | Self::NoControllerSecret)
    }

    /// The reason code explanation of Failure1.
    const fn explanation(self) -> u8 {
        match self {
            Self::WrongSecret | Self::NoControllerSecret | Self::Abandoned => 1,
            Self::Protocol => 2,
            Self::SecureChannel => 3,
            Self::Hash => 4,
            Self::Group => 5,
            Self::Payload => 6,
            Self::Sequence => 7,
        }
    }
}

/// What the controller has chosen for one transaction.
struct Challenge {
    hash: Hash,
    group: Group,
    sequence: [u8; 4],
    value: Vec<u8>,
    exponent: Vec<u8>,
}

enum State {
    /// It waits for Negotiate.
    Idle,
    /// The host has yet to read the challenge, in this message.
    Challenging(Challenge, Vec<u8>),
    AwaitingReply(Challenge),
    /// The host has proved its secret, and has yet to read Success1, with this response if it asked.
    Confirming(Hash, Option<Vec<u8>>),
    AwaitingSuccess,
    Succeeded,
    Failed(Failure),
}

/// The authentication of one queue.
pub(crate) struct Exchange {
    secrets: Secrets,
    host_nqn: String,
    subsystem_nqn: String,
    transaction: [u8; 2],
    state: State,
}

impl Exchange {
    pub(crate) fn new(secrets: Secrets, host_nqn: &str, subsystem_nqn: &str) -> Self {
        Self {
            secrets,
            host_nqn: host_nqn.to_owned(),
            subsystem_nqn: subsystem_nqn.to_owned(),
            transaction: [0; 2],
            state: State::Idle,
        }
    }

    pub(crate) fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// `None` until the transaction has ended.
    pub(crate) fn outcome(&self) -> Option<Result<(), Failure>> {
        match self.state {
            State::Succeeded => Some(Ok(())),
            State::Failed(failure) => Some(Err(failure)),
            _ => None,
        }
    }

    /// Lets the host begin another transaction, if the last has ended.
    pub(crate) fn allow_another(&mut self) {
        if self.outcome().is_some() {
            self.state = State::Idle;
        }
    }

    /// Takes the host's message. `random` has [`RANDOM_BYTES`]. It may compute for milliseconds.
    pub(crate) fn send(&mut self, message: &[u8], random: &[u8]) {
        let state = std::mem::replace(&mut self.state, State::Idle);
        let next = match (state, message.first_chunk::<8>()) {
            (State::Failed(failure), _) => Err(failure),
            (_, None) => Err(Failure::Payload),
            (state, Some(head)) => match (state, field(head, 0)) {
                (State::Idle, NEGOTIATE) => {
                    self.transaction = field(head, 4);
                    self.negotiate(message, random)
                }
                (_, FAILURE2) => Err(Failure::Abandoned),
                _ if self.transaction != field(head, 4) => Err(Failure::Payload),
                (State::AwaitingReply(challenge), REPLY) => self.verify(&challenge, message),
                (State::AwaitingSuccess, SUCCESS2) => Ok(State::Succeeded),
                (State::AwaitingReply(_), SUCCESS2) if active(Mutant::NvmeReplySkipped) => {
                    Ok(State::Succeeded)
                }
                _ => Err(Failure::Sequence),
            },
        };
        self.state = next.unwrap_or_else(State::Failed);
    }

    /// The controller's next message.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        let message;
        (self.state, message) = match std::mem::replace(&mut self.state, State::Idle) {
            State::Challenging(challenge, message) => (State::AwaitingReply(challenge), message),
            State::Confirming(hash, response) => {
                let is_mutual = response.is_some();
                let mut message = self.header(SUCCESS1, [hash.length(), 0, is_mutual.into()]);
                message.extend(response.unwrap_or_else(|| vec![0; hash.length().into()]));
                let next = if is_mutual {
                    State::AwaitingSuccess
                } else {
                    State::Succeeded
                };
                (next, message)
            }
            state => {
                let failure = match state {
                    State::Failed(failure) => failure,
                    _ => Failure::Sequence,
                };
                let message = self.header(FAILURE1, [1, failure.explanation(), 0]);
                (State::Failed(failure), message[..8].to_vec())
            }
        };
        message
    }

    /// The first bytes of a message, with `fields` after its transaction id.
    fn header(&self, kind: [u8; 2], fields: [u8; 3]) -> Vec<u8> {
        let mut header = [&kind[..], &[0; 2], &self.transaction, &fields].concat();
        header.resize(HEADER_BYTES, 0);
        header
    }

    fn negotiate(&self, message: &[u8], random: &[u8]) -> Result<State, Failure> {
        if message[6] != 0 {
            return Err(Failure::SecureChannel);
        }
        let offers = message[8..].as_chunks::<OFFER_BYTES>().0;
        let offers = offers.get(..message[7].into()).ok_or(Failure::Payload)?;
        let offer = offers.iter().find(|offer| offer[0] == DH_HMAC_CHAP);
        let offer = offer.ok_or(Failure::Protocol)?;
        let list = |at: usize, count: u8| offer[at..][..LIST_MAX].get(..count.into());
        let (hashes, groups) =
            (list(4, offer[2]).zip(list(4 + LIST_MAX, offer[3]))).ok_or(Failure::Payload)?;
        let hash = (Hash::ALL.into_iter()).find(|it| hashes.contains(&(*it as u8)));
        let group = (Group::ALL.into_iter()).find(|it| groups.contains(&(*it as u8)));
        let (hash, group) = (hash.ok_or(Failure::Hash)?, group.ok_or(Failure::Group)?);
        let challenge = Challenge {
            hash,
            group,
            // A sequence number is never zero.
            sequence: u32::from_le_bytes(field(random, 0)).max(1).to_le_bytes(),
            value: random[4..][..hash.length().into()].to_vec(),
            exponent: random[RANDOM_BYTES - EXPONENT_BYTES..].to_vec(),
        };
        let public = group.public_value(&challenge.exponent);
        let length = u16::try_from(public.len()).expect("it has at most 4096 bits");
        let mut message = self.header(CHALLENGE, [hash.length(), 0, hash as u8]);
        message[9] = group as u8;
        message[10..12].copy_from_slice(&length.to_le_bytes());
        message[12..].copy_from_slice(&challenge.sequence);
        message.extend(challenge.value.iter().chain(&public));
        Ok(State::Challenging(challenge, message))
    }

    /// Checks Reply.
    fn verify(&self, challenge: &Challenge, message: &[u8]) -> Result<State, Failure> {
        let Challenge { hash, group, .. } = *challenge;
        let (length, public_bytes) = (usize::from(hash.length()), group.value_bytes());
        let values = message.get(HEADER_BYTES..HEADER_BYTES + 2 * length + public_bytes);
        let values = values.ok_or(Failure::Payload)?;
        let stated = (message[6], u16::from_le_bytes(field(message, 10)).into());
        if stated != (hash.length(), public_bytes) {
            return Err(Failure::Payload);
        }
        let (response, rest) = values.split_at(length);
        let (counter_challenge, public) = rest.split_at(length);
        let shared = match group {
            Group::Null => None,
            _ => Some(
                group
                    .power(public, &challenge.exponent)
                    .ok_or(Failure::Payload)?,
            ),
        };
        // 8.13.5.4 and 8.13.5.5. The byte after the transaction id is that of Negotiate's SC_C.
        let respond = |secret: &Secret, value: &[u8], sequence: &[u8], names: [&str; 3]| {
            let [role, own, other] = names;
            let augmented = shared.as_ref().map(|it| hash.hmac(&hash.digest(it), value));
            let (value, names) = (
                augmented.as_deref().unwrap_or(value),
                format!("\0{role}{own}\0{other}"),
            );
            let text = [value, sequence, &self.transaction, names.as_bytes()].concat();
            hash.hmac(&secret.key(own), &text)
        };
        let (host, subsystem) = (self.host_nqn.as_str(), self.subsystem_nqn.as_str());
        let names = ["HostHost", host, subsystem];
        let expected = respond(
            &self.secrets.host,
            &challenge.value,
            &challenge.sequence,
            names,
        );
        if !bool::from(expected.ct_eq(response)) {
            return Err(Failure::WrongSecret);
        }
        if message[8] & 1 == 0 {
            return Ok(State::Confirming(hash, None));
        }
        let secret = (self.secrets.controller.as_ref()).ok_or(Failure::NoControllerSecret)?;
        let names = ["Controller", subsystem, host];
        let response = respond(secret, counter_challenge, &message[12..16], names);
        Ok(State::Confirming(hash, Some(response)))
    }
}
