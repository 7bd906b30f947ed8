//! `/info`: the features and limits that clients adapt to. It needs no token.

use hedgerow_protocol::{BODY_BYTES_MAX, CONTAINER_NAME_BYTES_MAX, OBJECT_KEY_BYTES_MAX};
use hyper::StatusCode;
use serde_json::json;

use crate::auth::temp_url;
use crate::container::DEFAULT_POLICY;
use crate::error::Result;
use crate::gateway::Gateway;
use crate::object::manifest;
use crate::request::{HEADER_BYTES_MAX, Request};
use crate::response::{self, Headers as _, Response};
use crate::{bulk, listing, metadata};

pub(crate) async fn get(gateway: &Gateway, request: &Request) -> Result<Response> {
    let mut policies =
        vec![json!({"name": DEFAULT_POLICY, "aliases": DEFAULT_POLICY, "default": true})];
    let classes = gateway.store.service().classes().await?;
    policies
        .extend((classes.iter()).map(|class| json!({"name": class.name, "aliases": class.name})));
    let mut info = json!({
        "swift": {
            "version": concat!("hedgerow ", env!("CARGO_PKG_VERSION")),
            "policies": policies,
            "max_file_size": BODY_BYTES_MAX,
            "max_container_name_length": CONTAINER_NAME_BYTES_MAX,
            "max_object_name_length": OBJECT_KEY_BYTES_MAX,
            "max_header_size": HEADER_BYTES_MAX,
            "max_meta_count": metadata::ITEMS_MAX,
            "max_meta_name_length": metadata::NAME_BYTES_MAX,
            "max_meta_value_length": metadata::VALUE_BYTES_MAX,
            "max_meta_overall_size": metadata::TOTAL_BYTES_MAX,
            "account_listing_limit": listing::ENTRIES_MAX,
            "container_listing_limit": listing::ENTRIES_MAX,
            "account_autocreate": false,
            "allow_account_management": false,
            "allow_open_expired": false,
            "strict_cors_mode": true,
        },
        "account_quotas": {},
        "container_quotas": {},
        "bulk_delete": {
            "max_deletes_per_request": bulk::NAMES_MAX,
            "max_failed_deletes": bulk::NAMES_MAX,
        },
        "dlo": {"max_segments": manifest::DYNAMIC_SEGMENTS_MAX},
        "object_versioning": {},
        "slo": {
            "max_manifest_segments": manifest::STATIC_SEGMENTS_MAX,
            "max_manifest_size": manifest::MANIFEST_BYTES_MAX,
            "min_segment_size": 1,
        },
        "tempauth": {"account_acls": false},
        "tempurl": {"methods": temp_url::METHODS, "allowed_digests": temp_url::DIGESTS},
    });
    if gateway.keystone.is_some() {
        info["keystoneauth"] = json!({});
    }
    let media_type = "application/json; charset=utf-8";
    let mut response = response::with_body(StatusCode::OK, media_type, info.to_string());
    if request.header("origin").is_some() {
        response.set("access-control-allow-origin", "*");
    }
    Ok(response)
}
