"""Takes each guard through each path. Rows run side by side; a row takes its paths in order."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import Refused, eventually, refused
from subjects import PATHS, new_subject

import guards as g

# What a path does to a guard:
HOLDS = "holds"  # it holds on the result
REFUSED = "refused"  # the path is refused, and the guard still holds
STAYS = "stays"  # it belongs to the original, where it still holds after the copy was made
ENDS = "ends"  # the next subject of that name has neither the data nor the grants

DISK, SHARE, BUCKET = ["disk"], ["share"], ["bucket"]
ALL = DISK + SHARE + BUCKET
H, R, S, E = HOLDS, REFUSED, STAYS, ENDS

# Columns: clone, restore, restore elsewhere, revert, change of tenant, delete and create again.
TABLE = [
    (g.Tenant, ALL, [H, H, H, H, H, E]),
    (g.Acl, BUCKET, [H, H, H, H, H, E]),
    (g.Namesake, BUCKET, [H, H, S, H, H, E]),
    (g.Policy, BUCKET, [H, H, H, H, H, E]),
    (g.SwiftAcl, BUCKET, [H, H, H, H, H, E]),
    (g.LimitedKey, BUCKET, [H, H, S, H, H, E]),
    (g.SessionPolicy, BUCKET, [H, H, S, H, H, E]),
    (g.EndedKey, BUCKET, [H, H, S, H, H, E]),
    (g.Notifications, BUCKET, [H, H, H, H, H, E]),
    (g.Lock, BUCKET, [H, H, H, R, H, R]),
    (g.Hold, ALL, [S, S, S, H, H, R]),
    (g.Protect, ALL, [S, S, S, R, H, R]),
    (g.Initiators, DISK, [H, H, H, H, H, E]),
    (g.Addresses, DISK + SHARE, [H, H, H, H, H, E]),
    (g.Chap, DISK, [H, H, H, H, H, E]),
    (g.NvmeSecret, DISK, [H, H, H, H, H, E]),
    (g.NbdTls, DISK, [H, H, H, H, H, E]),
    (g.ExportTls, SHARE, [H, H, H, H, H, E]),
    (g.Exports, SHARE, [H, H, H, H, H, E]),
    (g.TenantQuota, DISK + SHARE, [R, R, S, R, R, E]),
    (g.TenantQuota, BUCKET, [R, H, S, R, R, E]),
    (g.BucketQuota, BUCKET, [H, H, H, H, H, E]),
    (g.Encryption, ALL, [H, H, H, H, H, E]),
]
ROWS = {
    f"{guard.__name__.lower()}-{kind}": (guard, kind, outcomes)
    for guard, kinds, outcomes in TABLE
    for kind in kinds
}
ROWS_AT_ONCE = 8
# The guard of each row with the first copy on which it holds. These outlive their rows.
COPIES = {}


def check_ended(guard, before, after):
    """`after` took the name of `before`."""
    name = after.name
    refused(before.owner.rest, "GET", f"/disks/{name}", because="not_found")
    assert after.cli("disk show NAME")["disk"]["snapshots"] == 0
    if after.kind == "disk":
        eventually(lambda: after.cluster.over_iscsi(name, "read -P 0 0 2M", host="new"))
    elif after.kind == "share":
        refused(after.read)
    else:
        assert eventually(lambda: after.owner.s3("list_objects_v2", name))["KeyCount"] == 0
        after.fill()
        for role in [None, "owner", "partner", before.role]:
            g.no_objects_for(after.people.caller(role), after)
        guard.check_successor(after)


def take(guard, subject, path, outcome):
    """Returns the subject that the row goes on with."""
    if outcome == REFUSED:
        refused(path, subject, because=guard.refusal)
        guard.check(subject)
        return subject
    result = path(subject)
    is_copy = result.name != subject.name
    if outcome == ENDS:
        check_ended(guard, subject, result)
    elif outcome == STAYS:
        eventually(result.read)
        guard.check(subject)
    elif result.role != subject.role:
        # Gateways cache a bucket's owner for a second.
        eventually(lambda: guard.check(result))
    else:
        guard.check(result)
        if is_copy:
            COPIES.setdefault(subject.people.row, (guard, result))
    return subject if is_copy else result


def run_row(row):
    """Returns what went wrong on each path that was taken."""
    kind_of_guard, kind, outcomes = ROWS[row]
    guard, subject, errors = kind_of_guard(), new_subject(kind, row), {}
    subject.create(guard.flags)
    subject.fill()
    guard.prepare(subject)
    subject.cli("snapshot create NAME before")
    guard.set(subject)
    eventually(lambda: guard.check(subject))
    for path, outcome in zip(PATHS, outcomes, strict=True):
        try:
            subject, errors[path] = take(guard, subject, path, outcome), None
        except (AssertionError, Refused) as error:
            errors[path] = error
    return errors


@pytest.fixture(scope="module")
def rows():
    # All end here: between tests pytest changes the environment, over which clients iterate.
    with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
        return {row: pool.submit(run_row, row) for row in ROWS}


@pytest.mark.parametrize("path", PATHS, ids=lambda path: path.__name__)
@pytest.mark.parametrize("row", ROWS)
def test_guard(rows, row, path):
    if error := rows[row].result()[path]:
        raise error


def test_no_pool_has_the_plaintext_of_an_encrypted_subject(rows):
    for row in rows.values():
        row.result()

    def files_with(pattern):
        search = ["grep", "-rlaP", pattern, "home", "away"]
        done = subprocess.run(search, env={"LC_ALL": "C"}, capture_output=True, check=False)
        assert done.returncode in (0, 1), done.stderr
        return done.stdout.split()

    # The search finds what is not encrypted.
    assert files_with(g.DATA) and files_with(rf"\x{g.PATTERN:x}{{64}}")
    assert files_with(g.Encryption.TEXT + rb"|\x%x{64}" % g.Encryption.PATTERN) == []


def test_guards_hold_after_a_recovery(rows):
    assert {row.split("-")[0] for row in COPIES} >= {"tenant", "chap", "lock", "encryption"}
    request = Path("recover")
    request.touch()

    def check_done():
        assert not request.exists()

    eventually(check_done)
    with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
        list(pool.map(lambda it: eventually(lambda: it[0].check(it[1])), COPIES.values()))
