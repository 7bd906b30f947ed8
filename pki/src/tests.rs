//! The authority, its files, and PEM as people save it.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{CertificateSubject, ClientRole, NodeId, WallTime};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::UnixTime;

use crate::*;

const NOW: WallTime = WallTime(1_800_000_000_000);
const DAY: Duration = Duration::from_hours(24);
const NODE: CertificateSubject = CertificateSubject::Node(NodeId(7));

fn issue(
    authority: &Authority,
    subject: CertificateSubject,
    hosts: &[&str],
) -> Result<Certificate, PkiError> {
    let request = PrivateKey::generate()?.signing_request()?;
    let hosts: Vec<String> = hosts.iter().map(|&host| host.into()).collect();
    let key = &PublicKey::from_signing_request(&request)?;
    let (name, hosts, serial, lifetime) = ("holder", &hosts[..], 0x80, DAY);
    authority.issue(
        &Order {
            subject,
            name,
            key,
            hosts,
            serial,
            lifetime,
        },
        NOW,
    )
}

/// Whether an HTTPS client that trusts `authority` accepts `server` for `host`, `hours` after `NOW`.
fn accepts(authority: &Authority, server: &Certificate, host: &str, hours: u64) -> bool {
    let mut roots = RootCertStore::empty();
    roots
        .add(authority.certificate().der.clone().into())
        .unwrap();
    #[expect(deprecated, reason = "ring is the provider of this project")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
    let now =
        UnixTime::since_unix_epoch(Duration::from_millis(NOW.0) + Duration::from_hours(hours));
    let (server, host) = (server.der.clone().into(), host.try_into().unwrap());
    verifier
        .build()
        .unwrap()
        .verify_server_cert(&server, &[], &host, &[], now)
        .is_ok()
}

#[test]
fn a_node_certificate_names_its_node_and_serves_https_for_its_hosts() {
    let [authority, other] = [(); 2].map(|()| Authority::generate(NOW).unwrap());
    let hosts = ["node-1.example.org", "10.0.0.1", "fd00::1"];
    let certificate = issue(&authority, NODE, &hosts).unwrap();
    let info = certificate.info().unwrap();
    assert_eq!((info.subject, info.serial), (NODE, 0x80));
    assert_eq!(certificate.issued(), NOW);
    assert_eq!(
        pem_expiry(&certificate.to_pem()).unwrap().0,
        NOW.0 + 86_400_000
    );
    assert_eq!(certificate.hosts, hosts);
    for host in hosts {
        assert!(accepts(&authority, &certificate, host, 23), "{host}");
    }
    assert!(!accepts(&authority, &certificate, "10.0.0.2", 0));
    assert!(!accepts(&authority, &certificate, "10.0.0.1", 25));
    assert!(!accepts(&other, &certificate, "10.0.0.1", 0));
    assert!(certificate.is_signed_by(authority.certificate()));
    assert!(!certificate.is_signed_by(other.certificate()));
    for host in ["*.example.org", "a b", "", "größe"] {
        assert!(issue(&authority, NODE, &[host]).is_err(), "{host}");
    }
}

#[test]
fn a_credential_is_no_server_and_no_authority() {
    let authority = Authority::generate(NOW).unwrap();
    let (name, role) = ("ann".to_owned(), ClientRole::Viewer);
    let subject = CertificateSubject::Client { name, role };
    let certificate = issue(&authority, subject.clone(), &["10.0.0.1"]).unwrap();
    assert_eq!(certificate.info().unwrap().subject, subject);
    assert!(!accepts(&authority, &certificate, "10.0.0.1", 0));
    assert!(!certificate.is_authority);
}

#[test]
fn a_new_key_is_on_the_curve_that_the_manual_names() {
    let key = PrivateKey::generate().unwrap();
    assert_eq!(key.0.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

#[test]
fn a_signing_request_must_be_signed_with_its_key() {
    let request = PrivateKey::generate().unwrap().signing_request().unwrap();
    let block = pem::blocks(request.as_bytes()).unwrap().remove(0);
    let mut der = block.contents().to_vec();
    *der.last_mut().unwrap() ^= 1;
    let error = PublicKey::from_signing_request(&pem::encode(block.tag(), &der));
    assert!(error.unwrap_err().to_string().contains("its own key"));
}

#[test]
fn an_authority_reads_back_and_needs_its_own_key() {
    let [authority, other] = [(); 2].map(|()| Authority::generate(NOW).unwrap());
    let file = |key: &Authority| key.key().to_pem() + &authority.certificate().to_pem();
    let read = Authority::from_pem(&file(&authority)).unwrap();
    assert_eq!(read.keyed_hash(&[1; 16]), authority.keyed_hash(&[1; 16]));
    assert_ne!(read.keyed_hash(&[1; 16]), other.keyed_hash(&[1; 16]));
    assert!(accepts(
        &authority,
        &issue(&read, NODE, &["a"]).unwrap(),
        "a",
        0
    ));
    assert!(Authority::from_pem(&file(&other)).is_err());
}

#[test]
fn pem_reads_the_same_however_it_was_saved() {
    let authority = Authority::generate(NOW).unwrap();
    let clean = authority.key().to_pem() + &authority.certificate().to_pem();
    let marked = format!("\u{feff}{clean}");
    for saved in [
        clean.replace('\n', "\r\n").into_bytes(),
        clean.replace('\n', "\r").into_bytes(),
        clean.replace('\n', " \n\n\t").into_bytes(),
        clean.replace('\n', " ").into_bytes(),
        clean
            .replace("-----BEGIN", "Größe: 1\n-----BEGIN")
            .into_bytes(),
        clean.trim_end().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.clone().into_bytes(),
    ] {
        assert_eq!(normalize_pem(&saved).unwrap(), clean);
    }
}

#[test]
fn damaged_pem_is_refused_without_quoting_it() {
    let key = PrivateKey::generate().unwrap().to_pem();
    let secret = key.lines().nth(2).unwrap();
    for (text, cause) in [
        (String::new(), "not PEM"),
        (key[..key.len() - 30].to_owned(), "cut off"),
        (key[..key.len() - 30].to_owned() + &key, "cut off"),
        (key.replace(secret, &format!("{secret}!")), "base64"),
        (key.replacen("KEY-----", "KEY", 1), "BEGIN line"),
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "passphrase"),
    ] {
        let error = normalize_pem(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains(secret), "{error}");
    }
}

#[test]
fn a_file_is_private_and_is_replaced_only_on_request() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().to_owned();
    let path = directory.join("tls/key.pem");
    let [first, second] = [(); 2].map(|()| PrivateKey::generate().unwrap().to_pem());
    create_file(&path, &first, MODE_SECRET).unwrap();
    let again = create_file(&path, &second, MODE_SECRET);
    assert!(matches!(again, Err(PkiError::Exists(_))), "{again:?}");
    assert_eq!(read_pem(&path).unwrap(), first);
    replace_file(&path, &second, MODE_SECRET).unwrap();
    assert_eq!(read_pem(&path).unwrap(), second);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(directory.join("tls").read_dir().unwrap().count(), 1);
}
