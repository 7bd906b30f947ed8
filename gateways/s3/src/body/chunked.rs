//! Decodes `aws-chunked` bodies.
//!
//! A chunk is passed on as it arrives and verified at its end, since clients send chunks of any size.
//! So the content is authentic only once [`Decoder::finish`] has succeeded.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::error::{Error, Result};
use crate::signature::{ALGORITHM, Signed, SigningKey};

/// Longest chunk header or trailer; real ones have about 100 bytes.
const LINE_BYTES_MAX: usize = 1024;
/// Lines after the last chunk: a checksum, its signature, and empty ones.
const TRAILER_LINES_MAX: usize = 8;
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Signatures, of which each covers the one before it.
pub(super) struct Chain {
    key: SigningKey,
    date_and_scope: String,
    previous: String,
    /// What the present chunk's header claims.
    claimed: String,
    chunk: Sha256,
}

impl Chain {
    pub(super) fn new(signed: &Signed, date: &str) -> Self {
        Self {
            key: SigningKey::new(signed.caller.secret(), &signed.scope),
            date_and_scope: format!("{date}\n{}", signed.scope),
            previous: signed.signature.clone(),
            claimed: String::new(),
            chunk: Sha256::new(),
        }
    }

    fn end_chunk(&mut self) -> Result {
        let hash = hex::encode(std::mem::take(&mut self.chunk).finalize());
        let (context, previous) = (&self.date_and_scope, &self.previous);
        let text = format!("{ALGORITHM}-PAYLOAD\n{context}\n{previous}\n{EMPTY_SHA256}\n{hash}");
        self.key.verify(&text, &self.claimed, "a chunk")?;
        self.previous = std::mem::take(&mut self.claimed);
        Ok(())
    }

    fn verify_trailer(&self, (name, value): &(String, String), signature: &str) -> Result {
        let hash = hex::encode(Sha256::digest(format!("{name}:{value}\n")));
        let (context, previous) = (&self.date_and_scope, &self.previous);
        let text = format!("{ALGORITHM}-TRAILER\n{context}\n{previous}\n{hash}");
        self.key.verify(&text, signature, "the trailer")
    }
}

#[derive(Clone, Copy)]
enum State {
    Header,
    Data { left: u64 },
    AfterData,
    Trailers { lines: usize },
}

/// Takes a body in pieces of any size.
pub(super) struct Decoder {
    chain: Option<Chain>,
    state: State,
    line: Vec<u8>,
    trailer: Option<(String, String)>,
    trailer_signature: String,
}

fn malformed(what: &str) -> Error {
    error!(InvalidRequest, "the aws-chunked body is malformed: {what}")
}

impl Decoder {
    pub(super) fn new(chain: Option<Chain>) -> Self {
        Self {
            chain,
            state: State::Header,
            line: Vec::new(),
            trailer: None,
            trailer_signature: String::new(),
        }
    }

    /// Takes the next content from `input`; `None` once that is used up.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>> {
        while !input.is_empty() {
            if let State::Data { left } = self.state {
                let length = input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                let data = input.split_to(length);
                if let Some(chain) = &mut self.chain {
                    chain.chunk.update(&data);
                }
                self.state = match left - length as u64 {
                    0 => State::AfterData,
                    left => State::Data { left },
                };
                return Ok(Some(data));
            }
            let end = input.iter().position(|byte| *byte == b'\n');
            let piece = input.split_to(end.map_or(input.len(), |end| end + 1));
            if self.line.len() + piece.len() > LINE_BYTES_MAX {
                return Err(malformed("a line is too long"));
            }
            self.line.extend_from_slice(&piece);
            if end.is_some() {
                self.end_line()?;
            }
        }
        Ok(None)
    }

    /// Ends the body, and returns the name and value of its trailer.
    pub(super) fn finish(mut self) -> Result<Option<(String, String)>> {
        if !matches!(self.state, State::Trailers { .. }) {
            refuse!(IncompleteBody, "the body ends before its last chunk");
        }
        self.end_line()?;
        if let (Some(chain), Some(trailer)) = (&self.chain, &self.trailer) {
            chain.verify_trailer(trailer, &self.trailer_signature)?;
        }
        Ok(self.trailer)
    }

    fn end_line(&mut self) -> Result {
        let line = std::mem::take(&mut self.line);
        let line = String::from_utf8_lossy(&line);
        let line = line.trim_end_matches(['\r', '\n']);
        self.state = match self.state {
            State::Header => self.begin_chunk(line)?,
            State::AfterData if line.is_empty() => {
                self.chain.as_mut().map_or(Ok(()), Chain::end_chunk)?;
                State::Header
            }
            State::Data { .. } | State::AfterData => {
                return Err(malformed("a chunk is longer than its header says"));
            }
            State::Trailers { lines } if lines >= TRAILER_LINES_MAX => {
                return Err(malformed("too much follows the last chunk"));
            }
            State::Trailers { lines } => {
                self.add_trailer(line)?;
                State::Trailers { lines: lines + 1 }
            }
        };
        Ok(())
    }

    fn begin_chunk(&mut self, line: &str) -> Result<State> {
        let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
        let left = u64::from_str_radix(size, 16).map_err(|_| malformed("a chunk has no size"))?;
        if let Some(chain) = &mut self.chain {
            chain.claimed = signature.into();
        }
        if left > 0 {
            return Ok(State::Data { left });
        }
        self.chain.as_mut().map_or(Ok(()), Chain::end_chunk)?;
        Ok(State::Trailers { lines: 0 })
    }

    fn add_trailer(&mut self, line: &str) -> Result {
        let field = line.split_once(':');
        match field.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())) {
            None if line.is_empty() => {}
            Some((name, value)) if name == "x-amz-trailer-signature" => {
                self.trailer_signature = value;
            }
            Some(field) if self.trailer.is_none() => self.trailer = Some(field),
            _ => return Err(malformed("only one trailer may follow the last chunk")),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_env::WallTime;
    use hedgerow_iam::Caller;
    use hedgerow_protocol::AccessKeyRecord;

    use super::*;

    /// The example in Amazon's documentation of signed chunks with a trailer.
    fn example() -> (Signed, Vec<u8>) {
        let key = Arc::new(AccessKeyRecord {
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            ..AccessKeyRecord::default()
        });
        let signed = Signed {
            caller: Arc::new(Caller::of_key(key, WallTime(0)).unwrap()),
            scope: "20130524/us-east-1/s3/aws4_request".into(),
            signature: "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e".into(),
        };
        let body = format!(
            "10000;chunk-signature=b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2\
             \r\n{}\r\n\
             400;chunk-signature=1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7\
             \r\n{}\r\n\
             0;chunk-signature=2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992\r\n\
             x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-trailer-signature:\
             d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n\r\n",
            "a".repeat(65_536),
            "a".repeat(1024),
        );
        (signed, body.into_bytes())
    }

    /// The size of the content, and the trailer's value.
    fn decode(signed: &Signed, body: &[u8], piece_bytes: usize) -> Result<(usize, String)> {
        let mut decoder = Decoder::new(Some(Chain::new(signed, "20130524T000000Z")));
        let mut size = 0;
        for piece in body.chunks(piece_bytes) {
            let mut piece = Bytes::copy_from_slice(piece);
            while let Some(data) = decoder.decode(&mut piece)? {
                size += data.len();
            }
        }
        Ok((size, decoder.finish()?.unwrap_or_default().1))
    }

    #[test]
    fn the_published_example_decodes_however_it_is_cut() {
        let (signed, body) = example();
        for piece_bytes in [1, 7, 4096, body.len()] {
            let decoded = decode(&signed, &body, piece_bytes).unwrap();
            assert_eq!(decoded, (66_560, "sOO8/Q==".into()));
        }
    }

    #[test]
    fn a_changed_or_shortened_body_is_refused() {
        let (signed, body) = example();
        let code = |body: &[u8]| decode(&signed, body, 4096).unwrap_err().code;
        // In data, in a chunk's signature, in the trailer and in the trailer's signature.
        for offset in [5000, 30, body.len() - 99, body.len() - 9] {
            let mut changed = body.clone();
            changed[offset] ^= 1;
            assert_eq!(code(&changed).as_str(), "SignatureDoesNotMatch", "{offset}");
        }
        let first_chunk = 88 + 65_536 + 2;
        assert_eq!(code(&body[..first_chunk]).as_str(), "IncompleteBody");
        assert_eq!(code(&[b'1'; 2000]).as_str(), "InvalidRequest");
    }
}
