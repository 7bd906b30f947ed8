//! AWS Signature Version 4, in the `Authorization` header. Pure.

use hedgerow_protocol::S3Access;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;

use crate::object::Hash;

/// All but the unreserved characters of RFC 3986 2.3, as Signature Version 4 requires.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// What a signature covers.
pub(super) struct Signed<'a> {
    pub(super) method: &'a str,
    /// Percent-encoded.
    pub(super) path: &'a str,
    /// As [`query`] writes it.
    pub(super) query: &'a str,
    pub(super) authority: &'a str,
    /// Such as `20130524T000000Z`.
    pub(super) time: &'a str,
    pub(super) body: Hash,
}

/// The canonical form of a query whose names are in ascending order.
pub(super) fn query(pairs: &[(&str, &str)]) -> String {
    let pair =
        |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, ENCODED));
    pairs.iter().map(pair).collect::<Vec<_>>().join("&")
}

/// A slash and `key`, as a path has them.
pub(super) fn path(key: &str) -> String {
    let name = |name| format!("/{}", utf8_percent_encode(name, ENCODED));
    key.split('/').map(name).collect()
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

impl Signed<'_> {
    /// The request's headers, with the signature last.
    pub(super) fn headers(&self, access: &S3Access) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("host", self.authority.to_owned()),
            ("x-amz-content-sha256", self.body.to_string()),
            ("x-amz-date", self.time.to_owned()),
        ];
        let token = access.session_token.as_ref();
        headers.extend(token.map(|token| ("x-amz-security-token", token.0.clone())));
        let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
        let names = names.join(";");
        let lines = headers
            .iter()
            .map(|(name, text)| format!("{name}:{text}\n"));
        let (lines, body) = (lines.collect::<String>(), self.body.to_string());
        let canonical = [self.method, self.path, self.query, &lines, &names, &body].join("\n");

        let scope = [&self.time[..8], &access.region, "s3", "aws4_request"];
        let secret = format!("AWS4{}", access.secret_access_key.0).into_bytes();
        let key = scope.iter().fold(secret, |key, part| mac(&key, part));
        let (scope, request) = (scope.join("/"), Hash::of(canonical.as_bytes()));
        let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{request}", self.time);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            access.access_key_id,
            hex::encode(mac(&key, &text))
        );
        headers.push(("authorization", authorization));
        headers
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::S3Secret;

    use super::*;

    /// The example "Get Bucket (List Objects)" of S3's reference for Signature Version 4.
    #[test]
    fn the_published_example_gets_its_signature() {
        let access = S3Access {
            region: "us-east-1".into(),
            access_key_id: "EXAMPLE".into(),
            secret_access_key: S3Secret("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into()),
            ..S3Access::default()
        };
        let request = Signed {
            method: "GET",
            path: "/",
            query: &query(&[("max-keys", "2"), ("prefix", "J")]),
            authority: "examplebucket.s3.amazonaws.com",
            time: "20130524T000000Z",
            body: Hash::of(b""),
        };
        let (_, header) = request.headers(&access).pop().unwrap();
        let expected = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(header.ends_with(expected), "{header}");
    }
}
