"""Hosts' certificates and NVMe secrets: what they open, and what ends their connections."""

import json
import os
import shutil
import socket
import ssl
import subprocess
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import host as nvme
import nfs4
import pytest
from cluster import AWAY, HOME, Refused, checked, eventually, refused, run
from dhchap import Login, new_secret
from subjects import People, Subject

from guards import READ, listed_over_nbd, write_secret

# The node's `tls.host_authorities`.
AUTHORITIES = Path("host-authorities.pem")


def filled(kind, name, rules):
    subject = Subject(kind, name, People(AWAY, name))
    subject.create()
    subject.fill()
    subject.cli(f"disk set NAME {rules}")
    return subject


class Qemu:
    """One connection of qemu-io."""

    def __init__(self, disk, folder):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.process = subprocess.Popen(AWAY.qemu_over_tls(disk, folder), text=True, **pipes)

    def read(self):
        print(READ, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if "read 65536/65536" not in line:
            raise Refused(line)
        self.process.stdout.readline()

    def close(self):
        self.process.communicate()


def test_a_revocation_ends_its_connections_and_a_renewal_ends_none():
    disk = filled("disk", "revoked", "--allow-host kvm")
    share = filled("share", "revoked-share", "--export any,host=kvm")
    folder = AWAY.certify("kvm")
    former = shutil.copytree(folder, "former-kvm")
    eventually(lambda: AWAY.over_nbds(disk.name, READ, folder))
    assert b'"revoked"' in listed_over_nbd(f"nbds://{AWAY.nbd}?tls-certificates={folder}")
    qemu, mount = Qemu(disk.name, folder), nfs4.Client(AWAY.nfs, nfs4.context_of(folder))
    qemu.read()
    create = f"cluster host-certificate create kvm --output {folder}"
    refused(AWAY.cli, create, because="--renew")
    renewed = AWAY.cli(f"{create} --renew")["host_certificate"]["serial"]
    AWAY.over_nbds(disk.name, READ, folder)

    AWAY.cli(f"cluster host-certificate revoke {renewed}")
    refused(AWAY.over_nbds, disk.name, READ, folder)
    qemu.read()
    eventually(lambda: mount.look_up(share.name, "data"))

    AWAY.cli("cluster host-certificate revoke kvm")
    refused(qemu.read)
    refused(mount.look_up, share.name)
    refused(nfs4.look_up, AWAY, share.name, former, because="REVOKED")
    qemu.close()


def test_neither_a_renewal_nor_a_restore_loses_the_tenant_of_a_certificate():
    disk = filled("disk", "owned", "--require-tls")
    tenant = disk.people.tenant(disk.role)
    folder, stranger = AWAY.certify("owned", f"--tenant {tenant}"), AWAY.certify("unowned")
    AWAY.cli(f"cluster host-certificate create owned --output {folder} --renew")
    eventually(lambda: AWAY.over_nbds(disk.name, READ, folder))
    disk.cli(f"backup create NAME {disk.repository()}")
    assert AWAY.cli(f"backup restore {disk.repository()} {disk.name} owned-copy")
    eventually(lambda: AWAY.over_nbds("owned-copy", READ, folder))
    refused(AWAY.over_nbds, "owned-copy", READ, stranger)


def test_new_rules_of_a_new_tenant_replace_all_former_ones() -> None:
    disk = filled("disk", "sold", "--allow-host seller --allow-initiator iqn.2026-01.test:seller")
    disk.cli(f"backup create NAME {disk.repository()}")
    buyer = f"--tenant {disk.people.tenant('buyer')}"
    folder = AWAY.certify("seller", buyer)
    restore = f"backup restore {disk.repository()} sold"
    for name, command in [
        ("sold-clone", "disk clone sold"),
        ("sold-copy", restore),
        ("sold", "disk set"),
    ]:
        refused(AWAY.cli, f"{command} {name} {buyer}", because="--keep-access")
        AWAY.cli(f"{command} {name} {buyer} --allow-initiator iqn.2026-01.test:buyer")
        eventually(partial(AWAY.over_iscsi, name, READ, host="buyer"))
        refused(AWAY.over_iscsi, name, READ, host="seller")
        refused(AWAY.over_nbds, name, READ, folder)


def test_a_restore_elsewhere_demands_a_tenant_and_data_centres() -> None:
    disk = Subject("disk", "moved", People(HOME, "moved"))
    disk.create("--placement rack-aware --allow-ip 192.0.2.9")
    disk.cli(f"backup create NAME {disk.repository()}")
    line = f"backup restore {disk.repository()} moved moved"
    namesake = People(AWAY, "moved").tenant(disk.role)
    for choice, missing in [
        (f"--tenant {namesake}", "--tenant"),
        ("--data-centres any", "--data-centres"),
        ("--keep-access", "--keep-access"),
    ]:
        refused(AWAY.cli, line, because=missing)
        line += f" {choice}"
    assert AWAY.cli(line)["disk"]["access"]["ip_ranges"] == ["192.0.2.9/32"]


def test_a_renewal_keeps_the_tenant_and_the_owner_of_the_folder_or_is_refused() -> None:
    disk = filled("disk", "twin", "--require-tls")
    folder = AWAY.certify("twin", f"--tenant {disk.people.tenant(disk.role)}")
    AWAY.cli("tenant create twin-other")
    other, key = AWAY.certify("twin", "--tenant twin-other"), Path(folder, "client-key.pem")
    os.chown(key, 107, 108)
    key.chmod(0o640)
    renew = "cluster host-certificate create twin --renew --output"
    AWAY.cli(f"{renew} {folder}")
    eventually(lambda: AWAY.over_nbds(disk.name, READ, folder))
    assert (key.stat().st_uid, key.stat().st_gid, key.stat().st_mode & 0o777) == (107, 108, 0o640)

    refused(AWAY.cli, f"{renew} {folder} --tenant twin-other", because="a host of tenant")
    refused(AWAY.cli, f"{renew} mistyped", because="no certificate whose tenant")
    refused(HOME.cli, f"{renew} {folder}", because="another cluster's host")
    AWAY.cli("tenant delete twin-other --purge")
    AWAY.cli("tenant create twin-other")
    refused(AWAY.cli, f"{renew} {other}", because="was deleted")

    # What a renewal leaves if it is killed halfway.
    certificate = Path(folder, "client-cert.pem")
    key.write_text(key.read_text() + certificate.read_text())
    certificate.unlink()
    certificate.symlink_to(key.name)
    AWAY.over_nbds(disk.name, READ, folder)
    AWAY.cli(f"{renew} {folder}")
    AWAY.over_nbds(disk.name, READ, folder)
    assert not certificate.is_symlink()


@pytest.mark.parametrize("route", ["host-certificates", "credentials"])
def test_a_signing_request_can_be_retried_but_renews_nothing(route: str) -> None:
    token = AWAY.cli(f"token create {route} --role admin")["secret"]
    openssl("req -new -newkey ed25519 -nodes -subj /CN=kept -keyout kept.key -out kept.csr")
    body = {"name": "kept", "signing_request": Path("kept.csr").read_text()}
    if route == "credentials":
        body["role"] = "viewer"

    def post(days: int) -> bytes:
        data = json.dumps({**body, "lifetime_seconds": days * 86400})
        headers = ["-H", f"Authorization: Bearer {token}", "-H", "Content-Type: application/json"]
        url = f"http://{AWAY.api}/api/v1/{route}"
        status: bytes = checked(run("curl", "-s", "-w", "%{http_code}", *headers, "-d", data, url))[-3:]
        return status

    assert [post(100), post(100), post(200)] == [b"201", b"201", b"409"]


def doctors_findings(text: str) -> list[dict[str, Any]]:
    """Those whose message has `text`."""
    where = ["--connect", AWAY.rpc, "--credential", AWAY.credential]
    findings = json.loads(run(os.environ["HEDGEROW"], "doctor", "--json", *where).stdout)["findings"]
    return [finding for finding in findings if text in finding["message"]]


def test_doctor_warns_of_a_hosts_certificate_until_it_is_renewed() -> None:
    folder = AWAY.certify("brief", "--expires 30s")
    time.sleep(21)  # The warning begins with the last third of its life.
    [finding] = doctors_findings("host brief expire")
    assert finding["severity"] == "warning"
    AWAY.cli(f"cluster host-certificate create brief --renew --output {folder}")
    assert not doctors_findings("host brief")


def test_a_hosts_certificate_is_no_credential_and_a_credential_is_no_hosts():
    disk, folder = filled("disk", "roles", "--allow-host admin"), Path(AWAY.certify("admin"))
    parts = [(folder / name).read_text() for name in ["client-key.pem", "client-cert.pem", "ca-cert.pem"]]
    as_host = replace(AWAY, credential=write_secret("host-credential.pem", "".join(parts)))
    refused(as_host.cli, "disk list", because="does not name one node or client")
    # The command refuses it by itself, so this asks the node.
    host, port = AWAY.rpc.split(":")
    with socket.create_connection((host, int(port))) as plain:
        context = nfs4.context_of(folder)
        with context.wrap_socket(plain, server_hostname=host) as secured:
            secured.settimeout(60)
            assert secured.recv(1) == b""

    shutil.copy(AWAY.credential, folder / "client-key.pem")
    shutil.copy(AWAY.credential, folder / "client-cert.pem")
    refused(nfs4.look_up, AWAY, disk.name, folder, because="alert")


def test_an_old_version_of_tls_is_refused_and_tls_alone_needs_no_certificate():
    share, folder = filled("share", "downgrade", "--export any,tls,insecure"), AWAY.trusting()
    eventually(lambda: refused(nfs4.look_up, AWAY, share.name))
    nfs4.look_up(AWAY, "downgrade/data", folder)
    context = nfs4.context_of(folder)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    refused(nfs4.Client, AWAY.nfs, context, because="PROTOCOL_VERSION")


def openssl(line):
    checked(run("openssl", *line.split()))


def test_an_outside_authority_names_hosts_and_revokes_them():
    disk, folder = filled("disk", "outside", "--allow-host web.example"), AWAY.trusting()
    new = "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -x509"
    openssl(f"{new} -subj /CN=outside -keyout outside.key -out outside.pem")
    openssl(
        f"{new} -subj /CN=unused -CA outside.pem -CAkey outside.key "
        "-addext subjectAltName=DNS:Web.example -addext basicConstraints=CA:FALSE "
        f"-keyout {folder}/client-key.pem -out {folder}/client-cert.pem"
    )
    refused(nfs4.Client, AWAY.nfs, nfs4.context_of(folder), because="UNKNOWN_CA")
    AUTHORITIES.write_text(Path("outside.pem").read_text())
    eventually(lambda: nfs4.Client(AWAY.nfs, nfs4.context_of(folder)))
    with open(f"{folder}/ca-cert.pem", "a") as trusted:
        trusted.write(Path("outside.pem").read_text())
    qemu = Qemu(disk.name, folder)
    qemu.read()

    Path("index").touch()
    Path("number").write_text("01\n")
    Path("ca.conf").write_text("[ca]\ndefault_ca=it\n[it]\ndatabase=index\ncrlnumber=number\n")
    authority = "ca -config ca.conf -md sha256 -cert outside.pem -keyfile outside.key"
    openssl(f"{authority} -gencrl -crldays 1 -out earlier.pem")
    openssl(f"{authority} -revoke {folder}/client-cert.pem")
    openssl(f"{authority} -gencrl -crldays 1 -out revoked.pem")
    files = "outside.pem", "earlier.pem", "revoked.pem"
    AUTHORITIES.write_text("".join(Path(name).read_text() for name in files))
    eventually(lambda: refused(qemu.read))
    refused(nfs4.Client, AWAY.nfs, nfs4.context_of(folder), because="REVOKED")
    qemu.close()


def test_a_root_revokes_its_intermediate_and_a_rejected_list_is_reported():
    new = "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -x509"
    # Two roots have one name, as after a change of key.
    for root in "old", "new":
        openssl(f"{new} -subj /CN=root -keyout {root}.key -out {root}.pem")
    openssl(f"{new} -subj /CN=middle -CA old.pem -CAkey old.key -keyout middle.key -out middle.pem")
    hosts = {issuer: AWAY.trusting() for issuer in ["middle", "new"]}
    for issuer, folder in hosts.items():
        openssl(
            f"{new} -subj /CN=host -CA {issuer}.pem -CAkey {issuer}.key "
            "-addext basicConstraints=CA:FALSE "
            f"-keyout {folder}/client-key.pem -out {folder}/client-cert.pem"
        )

    def connect(issuer):
        return nfs4.Client(AWAY.nfs, nfs4.context_of(hosts[issuer]))

    bundle = b"".join(Path(f"{name}.pem").read_bytes() for name in ["middle", "old", "new"])
    AUTHORITIES.write_bytes(bundle)
    eventually(lambda: connect("middle"))
    Path("root-index").touch()
    Path("root-number").write_text("01\n")
    Path("root.conf").write_text("[ca]\ndefault_ca=it\n[it]\ndatabase=root-index\ncrlnumber=root-number\n")
    authority = "ca -config root.conf -md sha256 -cert old.pem -keyfile old.key"
    openssl(f"{authority} -revoke middle.pem")
    openssl(f"{authority} -gencrl -crldays 1 -out list.pem")
    openssl("crl -in list.pem -outform DER -out list.der")

    def check_warned():
        assert "has binary data" in json.dumps(AWAY.cli("status"))

    AUTHORITIES.write_bytes(bundle + Path("list.der").read_bytes())
    eventually(check_warned)
    AUTHORITIES.write_bytes(bundle + Path("list.pem").read_bytes())
    eventually(lambda: refused(connect, "middle", because="REVOKED"))
    connect("new")


def sign(file: str, name: str, issuer: str, options: str, extension: str = "CA:TRUE") -> str:
    """Certifies the key FILE.key, which is made if need be. Returns the certificate."""
    Path("signed").write_text("")
    Path("sign.conf").write_text(
        "[ca]\ndefault_ca=it\n[it]\ndatabase=signed\nrand_serial=yes\nnew_certs_dir=.\n"
        "crlnumber=sign-number\ndefault_md=sha256\ncopy_extensions=copy\npolicy=any\n"
        "[any]\ncommonName=supplied\n"
    )
    if not Path(f"{file}.key").exists():
        openssl(f"genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out {file}.key")
    openssl(f"req -new -key {file}.key -subj /CN={name} -addext basicConstraints={extension} -out request")
    by = "-selfsign" if issuer == file else f"-cert {issuer}.pem"
    common = "ca -batch -notext -config sign.conf -in request"
    openssl(f"{common} {by} -keyfile {issuer}.key {options} -out {file}.pem")
    return Path(f"{file}.pem").read_text()


def outside_host(name: str, issuer: str) -> ssl.SSLContext:
    sign(name, name, issuer, "-days 900", "CA:FALSE")
    context: ssl.SSLContext = nfs4.context_of(AWAY.trusting())
    context.load_cert_chain(f"{name}.pem", f"{name}.key")
    return context


def test_an_expired_authority_admits_nobody_and_is_reported_until_it_is_renewed() -> None:
    def check_alerts(*severities: str) -> None:
        alerts = AWAY.cli("status")["alerts"]
        assert [it["severity"] for it in alerts if "CN=lapsed" in it["message"]] == list(severities)

    expired = sign("lapsed", "lapsed", "lapsed", "-startdate 200101000000Z -enddate 210101000000Z")
    host = outside_host("late", "lapsed")
    AUTHORITIES.write_text(expired)
    eventually(lambda: check_alerts("critical"))
    refused(nfs4.Client, AWAY.nfs, host, because="CERTIFICATE_UNKNOWN")
    assert {finding["severity"] for finding in doctors_findings("CN=lapsed")} == {"broken"}

    AUTHORITIES.write_text(expired + sign("lapsed", "lapsed", "lapsed", "-days 9"))
    eventually(lambda: check_alerts("warning"))
    nfs4.Client(AWAY.nfs, host)
    AUTHORITIES.write_text(expired + sign("lapsed", "lapsed", "lapsed", "-days 900"))
    eventually(check_alerts)


def test_an_intermediate_with_a_new_key_or_certificate_cuts_no_host_off() -> None:
    def key_with_list(file: str) -> str:
        certificate = sign(file, "issuing", "top", "-days 900")
        Path("sign-number").write_text("01\n")
        openssl(f"ca -config sign.conf -gencrl -crldays 9 -cert {file}.pem -keyfile {file}.key -out list")
        return certificate + Path("list").read_text()

    share, root = filled("share", "rekeyed", "--export any,tls,insecure"), sign("top", "top", "top", "-days 900")
    first, second = key_with_list("first"), key_with_list("second")
    hosts = outside_host("early", "first"), outside_host("recent", "second")
    AUTHORITIES.write_text(root + first)
    mount = eventually(lambda: nfs4.Client(AWAY.nfs, hosts[0]))
    eventually(lambda: mount.look_up(share.name, "data"))

    # The first key's new certificate must begin after the mount's handshake.
    time.sleep(1.1)
    AUTHORITIES.write_text(root + key_with_list("first") + second)
    eventually(lambda: nfs4.Client(AWAY.nfs, hosts[1]))
    nfs4.Client(AWAY.nfs, hosts[0])
    mount.look_up(share.name, "data")


def test_name_constraints_hold_for_a_common_name() -> None:
    constraint = "CA:TRUE -addext nameConstraints=critical,permitted;DNS:lab.example"
    root = sign("company", "company", "company", "-days 900")
    AUTHORITIES.write_text(root + sign("lab", "lab", "company", "-days 900", constraint))
    inside, outside = outside_host("web.lab.example", "lab"), outside_host("web.example", "lab")
    eventually(lambda: nfs4.Client(AWAY.nfs, inside))
    refused(nfs4.Client, AWAY.nfs, outside, because="CERTIFICATE_UNKNOWN")


@pytest.mark.parametrize("number", [1, 2, 3])
def test_both_sides_prove_their_secrets_with_each_hash_and_group(number):
    login = Login(new_secret(number), new_secret(), hash=number, group=number)
    name = f"mutual-{number}"
    files = write_secret(name, login.secret), write_secret(f"{name}-b", login.controller_secret)
    disk = filled("disk", name, "--nvme-secret-file {} --nvme-controller-secret-file {}".format(*files))
    eventually(lambda: refused(disk.read_over_nvme, because="0x191"))
    disk.read_over_nvme(login=login)
    disk.read_over_nvme(login=replace(login, controller_secret=None, group=0))
    refused(disk.read_over_nvme, login=replace(login, controller_secret=new_secret()))
    shown = json.dumps([disk.cli("disk show NAME"), AWAY.cli("audit")])
    assert login.secret[10:30] not in shown
    assert run("grep", "-rqF", "--", login.secret[10:30], "away").returncode == 1


def test_chap_and_an_nvme_secret_open_one_protocol_each_and_a_new_secret_ends_a_controller():
    chap = f"--chap-user vm --chap-secret-file {write_secret('both-chap', 'a-long-chap-secret')}"
    disk, first, second = filled("disk", "both", chap), Login(new_secret()), Login(new_secret())
    assert not [url for url in disk.cli("disk show NAME")["disk"]["urls"] if url.startswith("nvme")]
    disk.cli(f"disk set NAME --nvme-secret-file {write_secret('both', first.secret)}")
    eventually(lambda: disk.read(secret="a-long-chap-secret"))
    refused(disk.read)
    subsystem = eventually(lambda: AWAY.subsystem(disk.name))
    with eventually(lambda: AWAY.over_nvme(subsystem, login=first)) as controller:
        disk.cli(f"disk set NAME --nvme-secret-file {write_secret('both', second.secret)}")

        def check_closed():
            try:
                controller.read(0, 4096)
            except ConnectionError:
                return
            raise AssertionError("it still serves")

        eventually(check_closed)
    refused(disk.read_over_nvme, login=first, because="status 0x15")
    eventually(lambda: disk.read_over_nvme(login=second))
    refused(disk.cli, f"disk set NAME --nvme-secret-file {write_secret('both', 'DHHC-1:00:a:')}")
    assert nvme.status_of(nvme.Controller, AWAY.nvme, subsystem) == nvme.AUTHENTICATION_REQUIRED
