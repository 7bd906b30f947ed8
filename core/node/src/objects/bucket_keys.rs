//! Wraps the keys of server-side encryption as secrets, so a rotation covers them without reading a bucket.
//!
//! Invariant: unlike other secrets, such a key is never stored in the clear.

use hedgerow_env::{KeyError, Secret};
use hedgerow_protocol::{HasSecrets, ObjectError, is_wrapped_secret};
use hedgerow_proxy::{RingError, SecretKeys};

/// Wrapped, or in hexadecimal.
struct BucketKey(String);

impl HasSecrets for BucketKey {
    fn secret_kind(&self) -> &'static str {
        "bucket key"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.0]
    }
}

fn failed(error: RingError) -> ObjectError {
    match error {
        RingError::Key(error) => ObjectError::Key(error),
        other => super::unavailable(format!("the bucket's key: {other}")),
    }
}

pub(crate) async fn wrap(keys: &SecretKeys, key: &Secret) -> Result<String, ObjectError> {
    let mut key = BucketKey(hex::encode(key.expose()));
    keys.wrap(&mut key).await.map_err(failed)?;
    (Some(key.0).filter(|stored| is_wrapped_secret(stored)))
        .ok_or(ObjectError::Key(KeyError::NotConfigured))
}

pub(crate) async fn unwrap(keys: &SecretKeys, stored: String) -> Result<Secret, ObjectError> {
    let mut key = BucketKey(stored);
    keys.unwrap(&mut key).await.map_err(failed)?;
    let malformed = |_| ObjectError::Damaged("the bucket's key is malformed".into());
    hex::decode(key.0).map(Secret::new).map_err(malformed)
}
