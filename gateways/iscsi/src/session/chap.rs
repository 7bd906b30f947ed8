//! CHAP with MD5 or SHA-256 (RFC 1994, RFC 7143 12.1.3), the target's side, one-way and mutual.
//!
//! Invariant: without a right answer to our own challenge the state never becomes proven. A wrong
//! user name and a wrong response are told apart by nobody, in answer or in time.

use md5::{Digest as _, Md5};
use sha2::Sha256;
use subtle::{Choice, ConstantTimeEq as _};

use crate::codec::text::{binary_value, hexadecimal_value};
use crate::port::{ChapAccount, ChapCredentials};

/// The longest challenge (RFC 7143 12.1.3).
const CHALLENGE_BYTES_MAX: usize = 1024;

/// CHAP_R: MD5 over identifier, secret and challenge.
pub(crate) fn response(identifier: u8, secret: &[u8], challenge: &[u8]) -> [u8; 16] {
    Md5::digest([&[identifier], secret, challenge].concat()).into()
}

/// A hash function, by its CHAP_A in IANA's registry of PPP authentication algorithms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Algorithm {
    Md5 = 5,
    Sha256 = 7,
}

impl Algorithm {
    /// The first supported one of a list in the initiator's order of preference (RFC 7143 6.2.1).
    fn choose(offers: &str) -> Option<Self> {
        offers.split(',').find_map(|offer| match offer {
            "5" => Some(Self::Md5),
            "7" => Some(Self::Sha256),
            _ => None,
        })
    }

    /// CHAP_R.
    fn response(self, identifier: u8, secret: &[u8], challenge: &[u8]) -> Vec<u8> {
        match self {
            Self::Md5 => response(identifier, secret, challenge).to_vec(),
            Self::Sha256 => Sha256::digest([&[identifier], secret, challenge].concat()).to_vec(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// AuthMethod=CHAP was agreed; CHAP_A must follow.
    Selected,
    /// Our challenge went out.
    Challenged(Algorithm),
    Proven,
}

/// Authentication failed; the login ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Denied(pub(crate) &'static str);

/// The target's side of one exchange.
#[derive(Debug)]
pub(crate) struct Chap {
    credentials: ChapCredentials,
    identifier: u8,
    challenge: [u8; 16],
    state: State,
}

impl Chap {
    pub(crate) fn new(credentials: ChapCredentials, challenge: [u8; 16]) -> Self {
        Self {
            credentials,
            identifier: challenge[0],
            challenge,
            state: State::Selected,
        }
    }

    /// What the initiator has to prove.
    pub(crate) fn account(&self) -> &ChapAccount {
        &self.credentials.initiator
    }

    pub(crate) fn is_proven(&self) -> bool {
        self.state == State::Proven
    }

    /// Takes the CHAP keys of one login request; gives the keys of the answer.
    pub(crate) fn step(
        &mut self,
        keys: &[(String, String)],
    ) -> Result<Vec<(String, String)>, Denied> {
        let find = |wanted: &str| {
            keys.iter()
                .find(|(key, _)| key == wanted)
                .map(|(_, value)| value.as_str())
        };
        match self.state {
            State::Selected => {
                let Some(algorithms) = find("CHAP_A") else {
                    return Ok(Vec::new());
                };
                let algorithm = Algorithm::choose(algorithms);
                let algorithm = algorithm.ok_or(Denied("no common CHAP algorithm"))?;
                self.state = State::Challenged(algorithm);
                Ok(vec![
                    ("CHAP_A".to_owned(), (algorithm as u8).to_string()),
                    ("CHAP_I".to_owned(), self.identifier.to_string()),
                    ("CHAP_C".to_owned(), hexadecimal_value(&self.challenge)),
                ])
            }
            State::Challenged(algorithm) => {
                let (Some(name), Some(answer)) = (find("CHAP_N"), find("CHAP_R")) else {
                    return Err(Denied("CHAP_N or CHAP_R is missing"));
                };
                self.verify(algorithm, name, answer)?;
                let back = self.prove(algorithm, find("CHAP_I"), find("CHAP_C"))?;
                self.state = State::Proven;
                Ok(back)
            }
            State::Proven => Ok(Vec::new()),
        }
    }

    fn verify(&self, algorithm: Algorithm, name: &str, answer: &str) -> Result<(), Denied> {
        let given = binary_value(answer).unwrap_or_default();
        let is_made_by = |account: &ChapAccount| -> Choice {
            let expected = algorithm.response(self.identifier, &account.secret, &self.challenge);
            expected.as_slice().ct_eq(&given)
        };
        let account = self.account();
        // Digests, because a comparison of the names would show their length.
        let (name, user) = (Sha256::digest(name), Sha256::digest(&account.user));
        if !bool::from(is_made_by(account) & name[..].ct_eq(&user[..])) {
            return Err(Denied("wrong CHAP user or secret"));
        }
        // A response that we would give ourselves may be one that we gave (RFC 7143 9.2.1).
        match &self.credentials.target {
            Some(target) if is_made_by(target).into() => {
                Err(Denied("initiator and target have the same CHAP secret"))
            }
            _ => Ok(()),
        }
    }

    /// The target's own proof, when the initiator asks for one.
    fn prove(
        &self,
        algorithm: Algorithm,
        identifier: Option<&str>,
        challenge: Option<&str>,
    ) -> Result<Vec<(String, String)>, Denied> {
        let (identifier, challenge) = match (identifier, challenge) {
            (None, None) => return Ok(Vec::new()),
            (Some(identifier), Some(challenge)) => (identifier, challenge),
            _ => return Err(Denied("CHAP_I and CHAP_C belong together")),
        };
        let account = self
            .credentials
            .target
            .as_ref()
            .ok_or(Denied("no secret for mutual CHAP"))?;
        let identifier: u8 = identifier
            .parse()
            .map_err(|_| Denied("CHAP_I is no byte"))?;
        let challenge = binary_value(challenge).ok_or(Denied("CHAP_C is no binary value"))?;
        if challenge.len() > CHALLENGE_BYTES_MAX {
            return Err(Denied("CHAP_C is too long"));
        }
        // Our own challenge sent back would make us answer it (RFC 7143 12.1.3).
        if challenge == self.challenge {
            return Err(Denied("CHAP_C was reflected"));
        }
        let proof = algorithm.response(identifier, &account.secret, &challenge);
        Ok(vec![
            ("CHAP_N".to_owned(), account.user.clone()),
            ("CHAP_R".to_owned(), hexadecimal_value(&proof)),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(keys: &[(&str, &str)]) -> Vec<(String, String)> {
        keys.iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    }

    fn chap() -> Chap {
        let account = |user: &str, secret: &str| ChapAccount {
            user: user.to_owned(),
            secret: secret.as_bytes().to_vec(),
        };
        let credentials = ChapCredentials {
            initiator: account("alice", "a-long-secret"),
            target: Some(account("target", "another-secret")),
        };
        Chap::new(credentials, [7; 16])
    }

    #[test]
    fn mutual_authentication_ends_with_both_proven() {
        let mut chap = chap();
        let challenge = chap.step(&pairs(&[("CHAP_A", "6,5,7")])).unwrap();
        assert_eq!(challenge[1].1, "7");
        let proof = hexadecimal_value(&response(7, b"a-long-secret", &[7; 16]));
        let keys = [
            ("CHAP_N", "alice"),
            ("CHAP_R", &proof),
            ("CHAP_I", "9"),
            ("CHAP_C", "0x01"),
        ];
        let back = chap.step(&pairs(&keys)).unwrap();
        assert_eq!(
            back[1].1,
            hexadecimal_value(&response(9, b"another-secret", &[1]))
        );
        assert!(chap.is_proven());
    }

    #[test]
    fn wrong_answers_and_reflections_are_denied() {
        let proof = hexadecimal_value(&response(7, b"a-long-secret", &[7; 16]));
        let mine = hexadecimal_value(&[7; 16]);
        let bad: [&[(&str, &str)]; 5] = [
            &[("CHAP_N", "mallory"), ("CHAP_R", &proof)],
            &[("CHAP_N", "alice"), ("CHAP_R", "0x00")],
            &[("CHAP_N", "alice")],
            &[
                ("CHAP_N", "alice"),
                ("CHAP_R", &proof),
                ("CHAP_I", "1"),
                ("CHAP_C", &mine),
            ],
            &[("CHAP_N", "alice"), ("CHAP_R", &proof), ("CHAP_I", "1")],
        ];
        for keys in bad {
            let mut chap = chap();
            chap.step(&pairs(&[("CHAP_A", "5")])).unwrap();
            assert!(
                chap.step(&pairs(keys)).is_err() && !chap.is_proven(),
                "{keys:?}"
            );
        }
        assert!(chap().step(&pairs(&[("CHAP_A", "6")])).is_err());
    }

    #[test]
    fn the_response_is_md5_of_identifier_secret_and_challenge_in_that_order() {
        // MD5("abc"), RFC 1321 A.5.
        let expected = 0x9001_5098_3cd2_4fb0_d696_3f7d_28e1_7f72_u128.to_be_bytes();
        assert_eq!(response(b'a', b"b", b"c"), expected);
    }
}
