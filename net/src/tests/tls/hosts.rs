//! The limits on hosts' handshakes, and when a certificate opens a stream. `tests/guards` has
//! handshakes with real clients.

use hedgerow_env::{
    ClockReading, HostCertificate, HostProtocol, HostTls as _, Stream, StreamKind,
    SuspendedCertificates, TenantId,
};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::*;
use crate::tls::{HostAcceptor, HostIdentifiers, OutsidePki, OutsideVerifier};

/// Starts the server's side of a handshake, and returns the client's end and the server's error.
async fn begin(
    env: &Env,
    acceptor: &HostAcceptor,
    port: usize,
) -> (Stream, tokio::sync::oneshot::Receiver<String>) {
    let (address, kind) = (format!("server:{port}"), StreamKind::Client);
    let mut listener = env.network().listen(&address, kind).await.unwrap();
    let client = env.network().connect(&address, kind).await.unwrap();
    let accepting = acceptor.accept(env, listener.accept().await.unwrap(), HostProtocol::Nbd);
    let (sender, error) = tokio::sync::oneshot::channel();
    env.spawn("handshake", async move {
        drop(sender.send(accepting.await.err().unwrap().to_string()));
    });
    env.sleep(Duration::from_millis(1)).await;
    (client, error)
}

#[tokio::test(start_paused = true)]
async fn handshakes_are_limited_in_number_time_and_size() {
    let env = crate::testing::MemoryNetwork::default().env();
    let identifiers = HostIdentifiers {
        own: |_| Err(String::new()),
        lifetime: |_| Err(String::new()),
    };
    let (acceptor, node) = (
        HostAcceptor::new(&env, identifiers),
        Authority::new().credential('N', 1),
    );
    acceptor.configure(&node, &OutsidePki::default()).unwrap();
    let mut silent = Vec::new();
    for port in 1..=257 {
        silent.push(begin(&env, &acceptor, port).await);
    }
    let mut errors = Vec::new();
    for (_client, error) in silent {
        errors.push(error.await.unwrap());
    }
    assert_eq!(errors[0], "too many others began after it");
    assert!(errors[1..].iter().all(|error| error == "it timed out"));

    // One byte of a long ClientHello in each record.
    let (mut client, error) = begin(&env, &acceptor, 300).await;
    let hello = [1, 0, 0xff, 0xff].into_iter().chain([0; 30_000]);
    let records = Vec::from_iter(hello.flat_map(|byte| [22, 3, 3, 0, 1, byte]));
    drop(client.writer.write(vec![records.into()]).await);
    let error = error.await.unwrap();
    assert!(
        error.contains("too long") || error.contains("buffer full"),
        "{error}"
    );
}

/// A node's gateways, before the node has read the root.
struct Gateways {
    env: Env,
    authority: Authority,
    acceptor: HostAcceptor,
}

type Verdict = fn(UnixTime, bool) -> Result<String, CertificateError>;

impl OutsideVerifier for Verdict {
    fn verify(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        time: UnixTime,
        is_strict: bool,
    ) -> Result<String, CertificateError> {
        self(time, is_strict)
    }
}

impl Gateways {
    fn new(outside: Verdict) -> Self {
        let env = crate::testing::MemoryNetwork::default().env();
        let in_2027 = ClockReading::new(WallTime(1_800_000_000_000), env.now());
        env.set_clock_readings(Some(vec![in_2027; 2]));
        let own = |der: &[u8]| {
            let host = HostCertificate::new("kvm", TenantId::default());
            Ok((host, identify(der)?.serial))
        };
        let lifetime = |der: &[u8]| identify(der).map(|it| (it.issued, it.expires));
        let gateways = Self {
            acceptor: HostAcceptor::new(&env, HostIdentifiers { own, lifetime }),
            authority: Authority::new(),
            env,
        };
        gateways.trust(outside);
        gateways
    }

    fn trust(&self, outside: Verdict) {
        let pki = OutsidePki {
            authorities: Some(Arc::new(outside)),
            server: None,
        };
        let node = self.authority.credential('N', 1);
        self.acceptor.configure(&node, &pki).unwrap();
    }

    /// Connects the host with the serial `number` from `issuer`. Returns its end, and the node's.
    async fn connect(&self, issuer: &Authority, number: u8) -> (Stream, Result<Stream, String>) {
        let (network, address) = (self.env.network(), format!("server:{number}"));
        let mut listener = network.listen(&address, StreamKind::Rpc).await.unwrap();
        let pem = issuer.pem('C', number, 4000) + &self.authority.0.pem();
        let credential = Credential::from_pem(pem.as_bytes()).unwrap();
        let host = Tls::new(&credential, identify, Plaintext::Refused).unwrap();
        let accepting = async {
            let plain = listener.accept().await.unwrap();
            let accepted = self.acceptor.accept(&self.env, plain, HostProtocol::Nbd);
            accepted.await.map(|it| it.0).map_err(|it| it.to_string())
        };
        let dialling = host
            .secure(&self.env)
            .network()
            .connect(&address, StreamKind::Rpc);
        let (host, node) = tokio::join!(dialling, accepting);
        (host.unwrap(), node)
    }
}

async fn is_open(stream: &mut Stream) -> bool {
    stream.writer.write(vec![vec![0].into()]).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn no_certificate_opens_a_stream_before_the_revocations_are_known() {
    let gateways = Gateways::new(|_, _| Err(CertificateError::UnknownIssuer));
    let connect = |number| gateways.connect(&gateways.authority, number);
    assert!(connect(2).await.1.err().unwrap().contains("not yet read"));

    let reading = async {
        gateways.env.sleep(5 * SECOND).await;
        gateways.acceptor.set_revoked(&[3].into());
        gateways.acceptor.open(true);
    };
    let (revoked, valid, ()) = tokio::join!(connect(3), connect(4), reading);
    assert!(revoked.1.err().unwrap().contains("was revoked"));
    assert!(is_open(&mut valid.1.unwrap()).await);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_the_strict_checks_refuse_is_named_and_served_until_they_begin() {
    let gateways = Gateways::new(|_, is_strict| match is_strict {
        true => Err(CertificateError::Expired),
        false => Ok("web".into()),
    });
    let (outside, acceptor) = (Authority::new(), &gateways.acceptor);
    acceptor.open(false);
    let (_host, doubtful) = gateways.connect(&outside, 2).await;
    let (_host, own) = gateways.connect(&gateways.authority, 3).await;
    let (mut doubtful, mut own) = (doubtful.unwrap(), own.unwrap());
    let named = Vec::from_iter(
        acceptor
            .refused_certificates()
            .into_iter()
            .map(|it| it.reason),
    );
    assert_eq!(named, ["the certificate of \"web\" has expired"]);
    assert!(is_open(&mut doubtful).await);

    acceptor.open(true);
    assert!(!is_open(&mut doubtful).await && is_open(&mut own).await);
    assert!(gateways.connect(&outside, 4).await.1.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_host_that_was_certified_before_a_suspension_is_refused_until_it_is_confirmed() {
    let gateways = Gateways::new(|_, _| Ok("outside".into()));
    // These certificates are issued at the time of their serial numbers.
    let (before, confirmed) = (WallTime(4), [3].into());
    let suspended = SuspendedCertificates { before, confirmed };
    gateways.acceptor.set_suspended(&suspended);
    gateways.acceptor.open(true);
    let connect = |number| gateways.connect(&gateways.authority, number);
    let refusal = connect(2).await.1.err().unwrap();
    assert!(refusal.contains("recover confirm host-certificate kvm"));
    assert!(connect(3).await.1.is_ok() && connect(4).await.1.is_ok());
    assert!(gateways.connect(&Authority::new(), 1).await.1.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_expiry_of_a_certificate_is_reported_while_its_stream_is_open() {
    let gateways = Gateways::new(|_, _| Ok("web".into()));
    gateways.acceptor.open(true);
    let streams = gateways.connect(&Authority::new(), 2).await;
    assert_eq!(gateways.acceptor.expiries(), [(WallTime(0), "web".into())]);
    drop(streams);
    assert!(gateways.acceptor.expiries().is_empty());
}
