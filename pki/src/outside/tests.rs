//! Which hosts a file of outside authorities admits. `tests/guards` does the like with OpenSSL.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, GeneralSubtree,
    IsCa, Issuer, KeyIdMethod, KeyPair, NameConstraints, RevokedCertParams, date_time_ymd,
};
use rustls::pki_types::UnixTime;

use super::*;

/// In 2027.
const NOW: Duration = Duration::from_secs(1_800_000_000);

/// A certificate with its key.
struct Holder {
    parameters: CertificateParams,
    key: KeyPair,
    certificate: rcgen::Certificate,
}

fn host(name: &str, serial: u64) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(serial.into());
    parameters
}

fn authority(name: &str, serial: u64, last_year: i32) -> CertificateParams {
    let mut parameters = host(name, serial);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = date_time_ymd(last_year, 1, 1);
    parameters
}

impl Holder {
    fn new(parameters: CertificateParams, key: KeyPair, issuer: Option<&Self>) -> Self {
        let certificate = match issuer {
            Some(issuer) => parameters.signed_by(&key, &issuer.issuer()),
            None => parameters.self_signed(&key),
        };
        Self {
            certificate: certificate.unwrap(),
            parameters,
            key,
        }
    }

    fn root(parameters: CertificateParams) -> Self {
        Self::new(parameters, KeyPair::generate().unwrap(), None)
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.parameters, &self.key)
    }

    fn issue(&self, parameters: CertificateParams) -> Self {
        Self::new(parameters, KeyPair::generate().unwrap(), Some(self))
    }

    /// With the same name and key.
    fn renewed(&self, issuer: Option<&Self>) -> Self {
        let mut parameters = self.parameters.clone();
        parameters.not_after = date_time_ymd(2040, 1, 1);
        let key = KeyPair::from_pem(&self.key.serialize_pem()).unwrap();
        Self::new(parameters, key, issuer)
    }

    fn pem(&self) -> String {
        self.certificate.pem()
    }

    fn list(&self, year: i32, serials: &[u64]) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(year, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(year, 1, 1),
            next_update: date_time_ymd(2040, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }
}

fn file(parts: &[String]) -> HostAuthorities {
    HostAuthorities::parse(parts.concat().as_bytes()).unwrap()
}

/// The verdict on the host that sends `chain` has the text `wanted`.
#[track_caller]
fn check(file: &HostAuthorities, chain: &[&Holder], is_strict: bool, wanted: &str) {
    let chain = Vec::from_iter(chain.iter().map(|it| it.certificate.der().clone()));
    let now = UnixTime::since_unix_epoch(NOW);
    let verdict = format!("{:?}", file.verify(&chain[0], &chain[1..], now, is_strict));
    assert!(verdict.contains(wanted), "{verdict}");
}

#[test]
fn an_expired_authority_admits_nobody_until_it_is_renewed() {
    let root = Holder::root(authority("root", 1, 2020));
    let web = root.issue(host("web", 2));
    check(&file(&[root.pem()]), &[&web], false, "Ok(\"web\")");
    check(
        &file(&[root.pem()]),
        &[&web],
        true,
        "CN=root expired at 2020",
    );

    let (renewed, middle) = (root.renewed(None), root.issue(authority("middle", 3, 2021)));
    let db = middle.issue(host("db", 4));
    for roots in [[root.pem(), renewed.pem()], [renewed.pem(), root.pem()]] {
        let lapsed = file(&[roots.concat(), middle.pem()]);
        check(&lapsed, &[&web], true, "Ok");
        check(&lapsed, &[&db], false, "authority expired at 2021");
        let expiries = lapsed.expiries().iter();
        let expiries = expiries.map(|(time, name)| format!("{name} {}", &time.to_string()[..4]));
        assert_eq!(Vec::from_iter(expiries), ["CN=middle 2021", "CN=root 2040"]);
        let again = middle.renewed(Some(&renewed)).pem();
        let whole = file(&[roots.concat(), middle.pem(), again]);
        check(&whole, &[&db, &middle], true, "Ok");
    }
}

#[test]
fn each_key_of_an_authority_has_its_own_revocation_lists() {
    let root = Holder::root(authority("root", 1, 2040));
    let [old, new] = [2, 3].map(|serial| root.issue(authority("issuing", serial, 2040)));
    // Each key has issued the serial numbers 8 and 9.
    let hosts = [&old, &new].map(|key| [8, 9].map(|serial| key.issue(host("web", serial))));
    let lists = [
        old.list(2024, &[8]),
        new.list(2026, &[9]),
        new.list(2025, &[8]),
    ];
    // The intermediates are in the file, or only the hosts send them.
    for intermediates in [old.pem() + &new.pem(), String::new()] {
        let both = file(&[root.pem(), intermediates.clone(), lists.concat()]);
        check(&both, &[&hosts[0][0], &old], true, "Revoked");
        check(&both, &[&hosts[0][1], &old], true, "Ok");
        check(&both, &[&hosts[1][0], &new], true, "Ok");
        check(&both, &[&hosts[1][1], &new], true, "Revoked");
        let retired = file(&[root.pem(), intermediates, root.list(2026, &[2])]);
        check(&retired, &[&hosts[0][1], &old], true, "Revoked");
        check(&retired, &[&hosts[1][1], &new], true, "Ok");
    }
}

#[test]
fn a_root_may_certify_its_next_key() {
    let old = Holder::root(authority("root", 1, 2040));
    let new = old.issue(authority("root", 2, 2040));
    let [kept, revoked] = [3, 4].map(|serial| new.issue(host("web", serial)));
    let lists = old.list(2026, &[3]) + &new.list(2025, &[4]);
    let both = file(&[new.pem(), old.pem(), lists]);
    check(&both, &[&kept], true, "Ok");
    check(&both, &[&revoked], true, "Revoked");
}

#[test]
fn name_constraints_hold_for_a_common_name() {
    let mut confined = authority("lab", 2, 2040);
    confined.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("lab.example".into())],
        excluded_subtrees: vec![GeneralSubtree::DnsName("db.lab.example".into())],
    });
    let root = Holder::root(authority("root", 1, 2040));
    let lab = root.issue(confined);
    let team = lab.issue(authority("team", 3, 2040));
    for trusted in [file(&[root.pem()]), file(&[lab.pem()])] {
        for (name, wanted) in [
            ("Web.LAB.example", "Ok"),
            ("lab.example", "Ok"),
            ("web", "do not permit"),
            ("web.prod.example", "do not permit"),
            ("otherlab.example", "do not permit"),
            ("a.db.lab.example", "do not permit"),
        ] {
            let web = team.issue(host(name, 4));
            check(&trusted, &[&web, &team, &lab], true, wanted);
            check(&trusted, &[&web, &team, &lab], false, "Ok");
        }
    }
}

#[test]
fn a_file_without_a_root_or_with_a_strangers_list_is_refused() {
    let problem = |parts: &[String]| HostAuthorities::parse(parts.concat().as_bytes()).unwrap_err();
    let [a, b, other] = ["a", "b", "a"].map(|name| Holder::root(authority(name, 1, 2040)));
    let crossed = [a.renewed(Some(&b)).pem(), b.renewed(Some(&a)).pem()];
    assert!(problem(&crossed).contains("sign each other"));
    assert!(problem(&[a.list(2026, &[])]).contains("no certificate of an authority"));
    assert!(problem(&[a.pem(), other.list(2026, &[])]).contains("add that certificate"));
}
