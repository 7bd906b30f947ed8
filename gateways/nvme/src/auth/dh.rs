//! [`Group`]: the Diffie-Hellman groups of RFC 7919 that a controller accepts.
//!
//! Invariant: the arithmetic on a private exponent takes the same time for every exponent.

use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, Odd};

/// The length of a private exponent: more than twice the strength of any group here (RFC 7919 5.2).
pub(super) const EXPONENT_BYTES: usize = 48;

/// The primes of RFC 7919 A.1 to A.3. The generator is 2.
const FFDHE2048: &str = "\
    FFFFFFFFFFFFFFFFADF85458A2BB4A9AAFDC5620273D3CF1D8B9C583CE2D3695\
    A9E13641146433FBCC939DCE249B3EF97D2FE363630C75D8F681B202AEC4617A\
    D3DF1ED5D5FD65612433F51F5F066ED0856365553DED1AF3B557135E7F57C935\
    984F0C70E0E68B77E2A689DAF3EFE8721DF158A136ADE73530ACCA4F483A797A\
    BC0AB182B324FB61D108A94BB2C8E3FBB96ADAB760D7F4681D4F42A3DE394DF4\
    AE56EDE76372BB190B07A7C8EE0A6D709E02FCE1CDF7E2ECC03404CD28342F61\
    9172FE9CE98583FF8E4F1232EEF28183C3FE3B1B4C6FAD733BB5FCBC2EC22005\
    C58EF1837D1683B2C6F34A26C1B2EFFA886B423861285C97FFFFFFFFFFFFFFFF";
const FFDHE3072: &str = "\
    FFFFFFFFFFFFFFFFADF85458A2BB4A9AAFDC5620273D3CF1D8B9C583CE2D3695\
    A9E13641146433FBCC939DCE249B3EF97D2FE363630C75D8F681B202AEC4617A\
    D3DF1ED5D5FD65612433F51F5F066ED0856365553DED1AF3B557135E7F57C935\
    984F0C70E0E68B77E2A689DAF3EFE8721DF158A136ADE73530ACCA4F483A797A\
    BC0AB182B324FB61D108A94BB2C8E3FBB96ADAB760D7F4681D4F42A3DE394DF4\
    AE56EDE76372BB190B07A7C8EE0A6D709E02FCE1CDF7E2ECC03404CD28342F61\
    9172FE9CE98583FF8E4F1232EEF28183C3FE3B1B4C6FAD733BB5FCBC2EC22005\
    C58EF1837D1683B2C6F34A26C1B2EFFA886B4238611FCFDCDE355B3B6519035B\
    BC34F4DEF99C023861B46FC9D6E6C9077AD91D2691F7F7EE598CB0FAC186D91C\
    AEFE130985139270B4130C93BC437944F4FD4452E2D74DD364F2E21E71F54BFF\
    5CAE82AB9C9DF69EE86D2BC522363A0DABC521979B0DEADA1DBF9A42D5C4484E\
    0ABCD06BFA53DDEF3C1B20EE3FD59D7C25E41D2B66C62E37FFFFFFFFFFFFFFFF";
const FFDHE4096: &str = "\
    FFFFFFFFFFFFFFFFADF85458A2BB4A9AAFDC5620273D3CF1D8B9C583CE2D3695\
    A9E13641146433FBCC939DCE249B3EF97D2FE363630C75D8F681B202AEC4617A\
    D3DF1ED5D5FD65612433F51F5F066ED0856365553DED1AF3B557135E7F57C935\
    984F0C70E0E68B77E2A689DAF3EFE8721DF158A136ADE73530ACCA4F483A797A\
    BC0AB182B324FB61D108A94BB2C8E3FBB96ADAB760D7F4681D4F42A3DE394DF4\
    AE56EDE76372BB190B07A7C8EE0A6D709E02FCE1CDF7E2ECC03404CD28342F61\
    9172FE9CE98583FF8E4F1232EEF28183C3FE3B1B4C6FAD733BB5FCBC2EC22005\
    C58EF1837D1683B2C6F34A26C1B2EFFA886B4238611FCFDCDE355B3B6519035B\
    BC34F4DEF99C023861B46FC9D6E6C9077AD91D2691F7F7EE598CB0FAC186D91C\
    AEFE130985139270B4130C93BC437944F4FD4452E2D74DD364F2E21E71F54BFF\
    5CAE82AB9C9DF69EE86D2BC522363A0DABC521979B0DEADA1DBF9A42D5C4484E\
    0ABCD06BFA53DDEF3C1B20EE3FD59D7C25E41D2B669E1EF16E6F52C3164DF4FB\
    7930E9E4E58857B6AC7D5F42D69F6D187763CF1D5503400487F55BA57E31CC7A\
    7135C886EFB4318AED6A1E012D9E6832A907600A918130C46DC778F971AD0038\
    092999A333CB8B7A1A1DB93D7140003C2A4ECEA9F98D0ACC0A8291CDCEC97DCF\
    8EC9B55A7F88A46B4DB5A851F44182E1C68A007E5E655F6AFFFFFFFFFFFFFFFF";

/// A group, with the protocol's number for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    /// No exchange of keys.
    Null = 0,
    Ffdhe2048 = 1,
    Ffdhe3072 = 2,
    Ffdhe4096 = 3,
}

impl Group {
    /// In the controller's order of preference. A host that has proved nothing yet makes it do the
    /// arithmetic, so the cheapest exchange comes first.
    pub(super) const ALL: [Self; 4] = [
        Self::Ffdhe2048,
        Self::Ffdhe3072,
        Self::Ffdhe4096,
        Self::Null,
    ];

    const fn prime(self) -> &'static str {
        match self {
            Self::Null => "",
            Self::Ffdhe2048 => FFDHE2048,
            Self::Ffdhe3072 => FFDHE3072,
            Self::Ffdhe4096 => FFDHE4096,
        }
    }

    /// The length of its values.
    pub(super) const fn value_bytes(self) -> usize {
        self.prime().len() / 2
    }

    /// The public value for a private `exponent`; empty in the null group.
    pub(super) fn public_value(self, exponent: &[u8]) -> Vec<u8> {
        self.power(&[2], exponent).unwrap_or_default()
    }

    /// `base` to the power of `exponent`, in full length. `None` in the null group, or if `base` is
    /// not a valid public value (RFC 7919 5.1).
    pub(super) fn power(self, base: &[u8], exponent: &[u8]) -> Option<Vec<u8>> {
        let bits = u32::try_from(8 * self.value_bytes())
            .ok()
            .filter(|it| *it > 0)?;
        let prime = BoxedUint::from_be_hex(self.prime(), bits).into_option()?;
        let (base, one) = (
            BoxedUint::from_be_slice(base, bits).ok()?,
            BoxedUint::one_with_precision(bits),
        );
        if base <= one || base >= prime.wrapping_sub(&one) {
            return None;
        }
        let exponent_bits = u32::try_from(8 * EXPONENT_BYTES).ok()?;
        let exponent = BoxedUint::from_be_slice(exponent, exponent_bits).ok()?;
        let parameters = BoxedMontyParams::new_vartime(Odd::new(prime).into_option()?);
        let power = BoxedMontyForm::new(base, &parameters).pow(&exponent);
        Some(power.retrieve().to_be_bytes().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_one_secret_and_trivial_values_are_refused() {
        let (ours, theirs) = ([3; EXPONENT_BYTES], [5; EXPONENT_BYTES]);
        let group = Group::Ffdhe2048;
        let secret = group.power(&group.public_value(&theirs), &ours).unwrap();
        assert_eq!(secret.len(), 256);
        assert_eq!(
            group.power(&group.public_value(&ours), &theirs),
            Some(secret)
        );
        let mut minus_one = Vec::from(
            BoxedUint::from_be_hex(FFDHE2048, 2048)
                .unwrap()
                .to_be_bytes(),
        );
        minus_one[255] -= 1;
        for value in [vec![0], vec![1], minus_one, vec![0xff; 256]] {
            assert_eq!(group.power(&value, &ours), None);
        }
    }
}
