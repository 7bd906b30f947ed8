//! The user's metadata of accounts, containers and objects, within Swift's default limits.

use std::collections::BTreeMap;

pub(crate) use hedgerow_namespace::grants::TEMP_URL_KEYS;

use crate::error::{Error, Result};
use crate::request::Request;
use crate::response::{Headers as _, Response};

pub(crate) const NAME_BYTES_MAX: usize = 128;
pub(crate) const VALUE_BYTES_MAX: usize = 256;
pub(crate) const ITEMS_MAX: usize = 90;
/// Of all names and values together.
pub(crate) const TOTAL_BYTES_MAX: usize = 4096;

/// Names in lower case, without their header's prefix.
pub(crate) type Metadata = BTreeMap<String, String>;

/// The items that a request sets on an `account`, `container` or `object`. An empty one is removed.
pub(crate) fn changes(request: &Request, kind: &str) -> Result<Metadata> {
    let (set, remove) = (format!("x-{kind}-meta-"), format!("x-remove-{kind}-meta-"));
    let mut changes = Metadata::new();
    for (header, value) in &request.headers {
        if let Some(name) = header.strip_prefix(&set) {
            changes.insert(name.into(), value.clone());
        } else if let Some(name) = header.strip_prefix(&remove) {
            changes.entry(name.into()).or_default();
        }
    }
    for (name, value) in &changes {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::bad_request(format!(
                "the name of a metadata item has 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(Error::bad_request(format!(
                "the metadata item {name} is longer than {VALUE_BYTES_MAX} bytes"
            )));
        }
    }
    Ok(changes)
}

pub(crate) fn apply(metadata: &mut Metadata, changes: &Metadata) -> Result<()> {
    for (name, value) in changes {
        if value.is_empty() {
            metadata.remove(name);
        } else {
            metadata.insert(name.clone(), value.clone());
        }
    }
    let sizes = metadata.iter().map(|(name, text)| name.len() + text.len());
    if metadata.len() > ITEMS_MAX || sizes.sum::<usize>() > TOTAL_BYTES_MAX {
        return Err(Error::bad_request(format!(
            "metadata has at most {ITEMS_MAX} items, with {TOTAL_BYTES_MAX} bytes in all"
        )));
    }
    Ok(())
}

pub(crate) fn show(response: &mut Response, kind: &str, metadata: &Metadata, with_keys: bool) {
    for (name, value) in metadata {
        if (with_keys && !hedgerow_protocol::is_wrapped_secret(value))
            || !TEMP_URL_KEYS.contains(&name.as_str())
        {
            response.set(&format!("x-{kind}-meta-{name}"), value);
        }
    }
}
