//! The gateway over buckets in memory. The end-to-end scenario `swift` has the real ones.

mod access;
mod cluster;
mod containers;
mod keystone;
mod large;
mod limits;
mod objects;

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_http::{Body, Client, Handler, Operation};
use hedgerow_namespace::ObjectStore;
use hedgerow_net::testing::MemoryNetwork;
use http_body_util::BodyExt as _;
use hyper::HeaderMap;

use self::cluster::{Cluster, SECRET};
use crate::{SwiftConfig, response};

struct Site {
    cluster: Arc<Cluster>,
    network: MemoryNetwork,
    handler: Arc<dyn Handler>,
}

/// A client of the account `AUTH_acme`, whoever's token it has.
struct User {
    handler: Arc<dyn Handler>,
    token: String,
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    /// `None` if it was broken off.
    body: Option<String>,
}

type Headers<'a> = &'a [(&'a str, &'a str)];

impl Site {
    fn with(config: SwiftConfig) -> Self {
        let (cluster, network) = (Arc::new(Cluster::default()), MemoryNetwork::new(1));
        let store = ObjectStore::new(network.env(), Arc::clone(&cluster) as _);
        let handler = crate::handler(store, config).unwrap();
        Self {
            cluster,
            network,
            handler,
        }
    }

    /// A site whose account `AUTH_acme` has the container `box`, and its owner.
    async fn new() -> (Self, User) {
        let site = Self::with(SwiftConfig::default());
        let owner = site.login("ACME").await;
        owner.check("PUT /box", &[], "", 201).await;
        (site, owner)
    }

    fn user(&self, token: &str) -> User {
        User {
            handler: Arc::clone(&self.handler),
            token: token.into(),
        }
    }

    async fn login(&self, id: &str) -> User {
        let credentials = [("x-auth-user", id), ("x-auth-key", SECRET)];
        let nobody = self.user("");
        let reply = nobody.check("GET /auth/v1.0", &credentials, "", 200).await;
        self.user(reply.header("x-auth-token"))
    }
}

impl User {
    /// `line` is the method and the path, within the account unless it is a gateway's own.
    async fn send(&self, line: &str, headers: Headers<'_>, body: Body) -> Option<Reply> {
        let (method, path) = line.split_once(' ').unwrap();
        let is_whole = path.starts_with("/v1") || path.starts_with("/auth");
        let account = if is_whole { "" } else { "/v1/AUTH_acme" };
        let mut request = hyper::Request::builder().method(method);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let request = request.header("host", "swift.test");
        let request = request.header("x-auth-token", &self.token);
        let request = request.uri(format!("{account}{path}")).body(body).unwrap();
        let client = Client {
            address: Some([192, 0, 2, 7].into()),
            is_secure: false,
        };
        let response = Arc::clone(&self.handler).handle(client, request).await?;
        let (head, body) = response.into_parts();
        assert!(head.extensions.get::<Operation>().is_some());
        let body = body.collect().await.ok();
        let body = body.map(|body| String::from_utf8(body.to_bytes().into()).unwrap());
        if let Some(body) = body.as_ref().filter(|body| !body.is_empty()) {
            assert_eq!(head.headers["content-length"], body.len().to_string());
        }
        Some(Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
        })
    }

    async fn check(&self, line: &str, headers: Headers<'_>, body: &str, status: u16) -> Reply {
        let length = body.len().to_string();
        let headers = [headers, &[("content-length", length.as_str())]].concat();
        let reply = self.send(line, &headers, body_of(body)).await.unwrap();
        assert_eq!(reply.status, status, "{line}: {:?}", reply.body);
        reply
    }

    async fn put(&self, path: &str, body: &str) {
        self.check(&format!("PUT {path}"), &[], body, 201).await;
    }

    async fn get(&self, path: &str) -> String {
        let reply = self.check(&format!("GET {path}"), &[], "", 200).await;
        reply.body.unwrap()
    }
}

impl Reply {
    /// Empty if it is absent.
    fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| std::str::from_utf8(value.as_bytes()).unwrap())
    }

    fn text(&self) -> &str {
        self.body.as_deref().unwrap()
    }
}

fn body_of(text: &str) -> Body {
    response::whole(Bytes::copy_from_slice(text.as_bytes()))
}
