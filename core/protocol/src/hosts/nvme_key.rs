//! [`NvmeKey`]: a secret of DH-HMAC-CHAP, in the text that `nvme gen-dhchap-key` prints.
//!
//! Invariant: neither `Debug` nor an error shows any of it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const PREFIX: &str = "DHHC-1:";

/// A parsed secret (NVMe base specification 2.0, 8.13.5.8).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NvmeKey {
    /// The hash that turns it into a key: 0 for none, or 1 to 3 for SHA-256, SHA-384 and SHA-512.
    pub transform: u8,
    /// 32, 48 or 64 bytes.
    pub bytes: Vec<u8>,
}

impl NvmeKey {
    /// A secret that is used as it is.
    #[must_use]
    pub fn untransformed(bytes: [u8; 32]) -> Self {
        let (transform, bytes) = (0, bytes.to_vec());
        Self { transform, bytes }
    }

    /// Reads `DHHC-1:0N:BASE64:`.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |problem: &str| {
            format!("the NVMe secret {problem}: make one with `nvme gen-dhchap-key`")
        };
        let inner = text
            .strip_prefix(PREFIX)
            .and_then(|it| it.strip_suffix(':'));
        let parts = inner.and_then(|it| it.split_once(':'));
        let (transform, base64) =
            parts.ok_or_else(|| wrong("is not of the form DHHC-1:00:...:"))?;
        let known = (0..4).find(|number| transform == format!("0{number}"));
        let transform = known.ok_or_else(|| wrong("names an unknown hash"))?;
        let decoded = STANDARD.decode(base64).unwrap_or_default();
        match decoded.split_last_chunk() {
            Some((bytes, crc))
                if matches!(bytes.len(), 32 | 48 | 64)
                    && crc32fast::hash(bytes) == u32::from_le_bytes(*crc) =>
            {
                let bytes = bytes.to_vec();
                Ok(Self { transform, bytes })
            }
            _ => Err(wrong("is cut off or mistyped")),
        }
    }

    /// The text that [`NvmeKey::parse`] reads.
    #[must_use]
    pub fn to_text(&self) -> String {
        let crc = crc32fast::hash(&self.bytes).to_le_bytes();
        let base64 = STANDARD.encode([&self.bytes[..], &crc].concat());
        format!("{PREFIX}{:02}:{base64}:", self.transform)
    }
}

impl std::fmt::Debug for NvmeKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("NvmeKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `nvme gen-dhchap-key --secret` of the bytes 0 to 31.
    const TEXT: &str = "DHHC-1:00:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh+KfiaR:";

    #[test]
    fn a_secret_is_read_back_and_a_damaged_one_is_refused_without_being_quoted() {
        let key = NvmeKey::parse(TEXT).unwrap();
        assert_eq!(
            (key.bytes == Vec::from_iter(0..32), key.to_text()),
            (true, TEXT.into())
        );
        let edits = [
            ("AAEC", "AAED"),
            (":00:", ":04:"),
            ("aR:", "aR"),
            ("AAEC", ""),
            ("-1", "-2"),
        ];
        for (old, new) in edits {
            let error = NvmeKey::parse(&TEXT.replace(old, new)).unwrap_err();
            assert!(!error.contains("AwQF"), "{error}");
        }
    }
}
