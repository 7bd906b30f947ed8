//! RPC over TLS, with real certificates. [`Authority`] issues them.

mod hosts;
mod peers;
mod streams;
mod validity;

use hedgerow_env::{Authentication, CertificateInfo, CertificateSubject, ClientRole, WallTime};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, date_time_ymd,
};

use super::*;
use crate::Origin;
use crate::tls::{Credential, Plaintext, Tls};

/// Serves clients too, and answers how the caller was authenticated.
const DOOR: ServiceId = ServiceId(3);

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The PEM file of a node (`kind` is `N`) or a client (`C`). `number` is its id and serial.
    fn pem(&self, kind: char, number: u8, last_year: i32) -> String {
        self.pem_from(kind, number, 1975, last_year)
    }

    /// As [`Authority::pem`], valid from `first_year` on.
    fn pem_from(&self, kind: char, number: u8, first_year: i32, last_year: i32) -> String {
        let mut params = CertificateParams::default();
        let name = format!("holder={kind}{number:03}");
        params.distinguished_name.push(DnType::CommonName, name);
        // Clients may serve too, so that only the identity tells them from nodes.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        params.not_before = date_time_ymd(first_year, 1, 1);
        params.not_after = date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        [key.serialize_pem(), certificate.pem(), self.0.pem()].concat()
    }

    fn credential(&self, kind: char, number: u8) -> Credential {
        Credential::from_pem(self.pem(kind, number, 4000).as_bytes()).unwrap()
    }

    fn node(&self, number: u8) -> Tls {
        Tls::new(&self.credential('N', number), identify, Plaintext::Refused).unwrap()
    }

    fn permissive_node(&self, number: u8) -> Tls {
        Tls::new(&self.credential('N', number), identify, Plaintext::Allowed).unwrap()
    }

    fn client(&self, number: u8) -> Tls {
        Tls::new(&self.credential('C', number), identify, Plaintext::Refused).unwrap()
    }

    fn pinned(&self) -> Tls {
        let own = self.0.der().to_vec();
        Tls::pinned(move |offered| offered == own, identify)
    }
}

fn identify(der: &[u8]) -> Result<CertificateInfo, String> {
    let text = String::from_utf8_lossy(der);
    let (_, holder) = text.split_once("holder=").ok_or("no holder")?;
    let number: u8 = holder[1..4].parse().unwrap();
    let subject = match &holder[..1] {
        "N" => CertificateSubject::Node(NodeId(number.into())),
        _ => CertificateSubject::Client {
            name: number.to_string(),
            role: ClientRole::Admin,
        },
    };
    Ok(CertificateInfo {
        subject,
        serial: number.into(),
        issued: WallTime(u64::from(number)),
        expires: WallTime(0),
    })
}

struct Door;

impl Service for Door {
    fn call(
        &self,
        _: Caller,
        _: Message,
        _: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        unreachable!("no test calls its own node")
    }

    fn call_from(
        &self,
        origin: &Origin,
        _: Caller,
        _: Message,
        _: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let text = match &origin.authentication {
            Authentication::Certificate(certificate) => format!("serial {}", certificate.serial),
            other => format!("{other:?}"),
        };
        Box::pin(async move { Ok(Message::new(text.into_bytes(), Bytes::new())) })
    }

    fn open_to_clients(&self) -> bool {
        true
    }

    fn open_to_blank(&self) -> bool {
        true
    }
}

impl Cluster {
    /// A node with `tls` that claims `identity`, and serves [`ECHO`], [`WHO`] and [`DOOR`].
    async fn secured_as(&self, tls: &Tls, identity: Identity) -> Rpc {
        let listen = peer(identity.node.0).address;
        let rpc = Rpc::start(
            tls.secure(&self.env),
            identity,
            self.config.clone(),
            &listen,
        );
        let rpc = rpc.await.unwrap();
        rpc.serve(ECHO, Arc::new(Echo::default()));
        rpc.serve(WHO, Arc::new(Who { open: true }));
        rpc.serve(DOOR, Arc::new(Door));
        rpc
    }

    async fn secured(&self, tls: &Tls, number: u64) -> Rpc {
        self.secured_as(tls, member(number)).await
    }

    fn tool(&self, tls: &Tls) -> Rpc {
        crate::admin::client(tls.secure(&self.env)).unwrap()
    }
}

/// The answer of `service` at node `number`, or the error.
async fn ask(from: &Rpc, number: u64, service: ServiceId) -> Result<String, String> {
    match from
        .call(&peer(number), service, message("x"), 3 * SECOND)
        .await
    {
        Ok(answer) => Ok(String::from_utf8(answer.head.to_vec()).unwrap()),
        Err(error) => Err(error.to_string()),
    }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(reason), "{reason:?} in {error:?}");
}
