//! Sizes and their human forms.

use serde::{Deserialize, Serialize};

/// The granule of block maps and addresses, in bytes.
pub const BLOCK_UNIT_BYTES: u64 = 512;

/// A size in bytes that prints with a binary unit.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct ByteCount(pub u64);

impl std::fmt::Display for ByteCount {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const UNITS: [(&str, u32); 5] = [
            ("PiB", 50),
            ("TiB", 40),
            ("GiB", 30),
            ("MiB", 20),
            ("KiB", 10),
        ];
        for (name, shift) in UNITS {
            let unit = 1_u64 << shift;
            if self.0 >= unit {
                return if self.0.is_multiple_of(unit) {
                    write!(formatter, "{} {name}", self.0 / unit)
                } else {
                    let tenths = u128::from(self.0) * 10 / u128::from(unit);
                    write!(formatter, "{}.{} {name}", tenths / 10, tenths % 10)
                };
            }
        }
        write!(formatter, "{} B", self.0)
    }
}

/// Parses `10GiB`, `10Gi`, `10G`, `512`, `64k` or `1.5TiB`. Units are binary and case does not
/// matter; a fraction is rounded down to a whole byte.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse_byte_count(text: &str) -> Result<ByteCount, String> {
    let size = TypedSize::parse(text)?;
    fitted(size.numerator / size.denominator, text)
}

/// Parses the size of a disk as [`parse_byte_count`] does, but rounds a fraction with a unit, such
/// as `1.1G`, up to a multiple of `block_size`. A whole number is taken exactly, aligned or not.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn parse_disk_size(text: &str, block_size: u32) -> Result<ByteCount, String> {
    let size = TypedSize::parse(text)?;
    if !size.is_approximate {
        return fitted(size.numerator / size.denominator, text);
    }
    let bytes = size.numerator.div_ceil(size.denominator);
    fitted(bytes.next_multiple_of(block_size.max(1).into()), text)
}

/// A size in bytes, as an exact fraction.
struct TypedSize {
    numerator: u128,
    denominator: u128,
    /// It has both decimals and a unit above the byte.
    is_approximate: bool,
}

/// Keeps the numerator within 128 bits.
const DECIMALS_MAX: usize = 18;

impl TypedSize {
    fn parse(text: &str) -> Result<Self, String> {
        let trimmed = text.trim();
        let split = trimmed
            .find(|c: char| !(c.is_ascii_digit() || c == '.'))
            .unwrap_or(trimmed.len());
        let (digits, unit) = trimmed.split_at(split);
        let (whole, decimals) = digits.split_once('.').unwrap_or((digits, ""));
        if whole.is_empty() && decimals.is_empty() {
            return Err(format!("{text:?} is not a size such as 10GiB"));
        }
        if decimals.len() > DECIMALS_MAX || decimals.contains('.') || unit.starts_with(',') {
            return Err(format!("{text:?} is not a size such as 1.5GiB"));
        }
        let shift = match unit.trim().to_ascii_lowercase().as_str() {
            "" | "b" => 0,
            "k" | "ki" | "kb" | "kib" => 10,
            "m" | "mi" | "mb" | "mib" => 20,
            "g" | "gi" | "gb" | "gib" => 30,
            "t" | "ti" | "tb" | "tib" => 40,
            "p" | "pi" | "pb" | "pib" => 50,
            "e" | "ei" | "eb" | "eib" => 60,
            other => {
                return Err(format!(
                    "unknown unit {other:?} in {text:?}: use KiB, MiB, GiB, TiB, PiB or EiB"
                ));
            }
        };
        let whole: u64 = format!("0{whole}").parse().map_err(|_| too_large(text))?;
        let mut numerator = u128::from(fitted(u128::from(whole) << shift, text)?.0);
        let mut denominator = 1;
        for digit in decimals.bytes() {
            numerator = numerator * 10 + (u128::from(digit - b'0') << shift);
            denominator *= 10;
        }
        Ok(Self {
            numerator,
            denominator,
            is_approximate: shift > 0 && !decimals.is_empty(),
        })
    }
}

fn fitted(bytes: u128, text: &str) -> Result<ByteCount, String> {
    let bytes = u64::try_from(bytes).map_err(|_| too_large(text))?;
    Ok(ByteCount(bytes))
}

fn too_large(text: &str) -> String {
    format!("{text:?} is too large: nothing here is larger than 1 EiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_and_print_in_binary_units() {
        for (text, bytes) in [
            ("512", 512),
            ("64k", 65_536),
            ("10GiB", 10 << 30),
            ("10Gi", 10 << 30),
            ("10 gb", 10 << 30),
            ("1.1k", 1126),
            ("1.5m", 3 << 19),
            (".5G", 1 << 29),
            ("0.30000000000000004k", 307),
            ("1EiB", 1 << 60),
        ] {
            assert_eq!(parse_byte_count(text), Ok(ByteCount(bytes)), "{text}");
        }
        assert_eq!(ByteCount(10 << 30).to_string(), "10 GiB");
        assert_eq!(ByteCount(1_610_612_736).to_string(), "1.5 GiB");
        assert_eq!(ByteCount(700).to_string(), "700 B");
    }

    #[test]
    fn wrong_sizes_are_refused_with_a_reason() {
        for text in [
            "",
            "ten",
            "5 parsecs",
            "99999999999G",
            "1.2.3M",
            "-1",
            "16E",
            "1,5G",
            "10i",
            "99999999999999999999999",
            "1.0000000000000000001G",
        ] {
            assert!(parse_byte_count(text).is_err(), "{text}");
            assert!(parse_disk_size(text, 512).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_fraction_with_a_unit_is_rounded_up_to_the_block() {
        for (text, block_size, bytes) in [
            ("1.1G", 512, 1_181_116_416),
            ("1.1G", 65_536, 1_181_155_328),
            ("0.1TiB", 4096, 109_951_164_416),
            ("1.5T", 512, 3 << 39),
            ("1.0001k", 512, 1536),
            ("15.999999999E", 1, 18_446_744_072_556_630_112),
            ("0.0G", 512, 0),
            ("1000001", 512, 1_000_001),
            ("1000.5", 512, 1000),
            ("1k", 4096, 1024),
        ] {
            let size = parse_disk_size(text, block_size);
            assert_eq!(size, Ok(ByteCount(bytes)), "{text}");
        }
    }
}
