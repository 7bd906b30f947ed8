"""Two tenants run fio and boto3 through three nodes. `cargo xtask e2e billing` runs this file.

The tests run in order, and the last has a node killed. Rates are checked from above only, so that a
slow machine cannot fail them.
"""

import json
import os
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import TIMEOUT_SECONDS, client, hedgerow, new_tenant, noise, read, usage

NBD_URLS = os.environ["NBD_URLS"].split()
S3_URLS = os.environ["S3_URLS"].split()
NODES = range(3)
BLOCK_BYTES = 4096
OBJECT = noise(20_000)
IOPS_MAX = 150


def note(figure):
    with Path("figures.txt").open("a") as file:
        print(figure, file=file)


@pytest.fixture(scope="module")
def keys():
    """Each tenant has a disk and a bucket for each node."""
    made = {name: new_tenant(name) for name in ("acme", "beta")}
    for name, key in made.items():
        for node in NODES:
            hedgerow("disk", "create", f"{name}-{node}", "16MiB", "--tenant", name)
            client(S3_URLS[node], key).create_bucket(Bucket=f"{name}-objects-{node}")
    return made


def fio(tenant, node, seconds, *options):
    """What fio has counted, also if its server died."""
    output = Path(f"{tenant}-{node}.json")
    command = ["fio", "--name=load", "--ioengine=nbd", "--rw=randrw", f"--bs={BLOCK_BYTES}"]
    command += [f"--uri={NBD_URLS[node]}{tenant}-{node}", "--time_based", f"--runtime={seconds}"]
    command += ["--output-format=json", f"--output={output}", *options]
    subprocess.run(command, capture_output=True, check=False, timeout=TIMEOUT_SECONDS)
    text = output.read_text()
    job = json.loads(text[text.index("{") :])["jobs"][0]
    return Counter(read_bytes=job["read"]["io_bytes"], written_bytes=job["write"]["io_bytes"])


def objects(key, tenant, node, seconds):
    """Uploads, downloads, copies and lists until the time is over or a request fails."""
    s3, bucket, counted = client(S3_URLS[node], key), f"{tenant}-objects-{node}", Counter()
    end = time.monotonic() + seconds
    try:
        while time.monotonic() < end:
            s3.put_object(Bucket=bucket, Key="k", Body=OBJECT)
            counted.update(put=1, written_bytes=len(OBJECT))
            counted.update(get=1, read_bytes=len(read(s3, bucket, "k")))
            s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
            counted.update(put=1)
            s3.list_objects_v2(Bucket=bucket)
            counted.update(list=1)
            time.sleep(0.1)
    except (BotoCoreError, ClientError):
        assert node == 2, "only the last node is killed"
    return counted


def figures(tenant):
    total, gaps = usage(tenant)
    flat = total | total["requests"]
    return Counter({it: flat[it] for it in ("read_bytes", "written_bytes", "get", "put", "list")}), gaps


def load(keys, seconds, meanwhile):
    """By tenant: what its clients have counted at each node, and what its usage has gained."""
    before = {tenant: figures(tenant)[0] for tenant in keys}
    with ThreadPoolExecutor(4 * len(NODES)) as pool:
        jobs = {
            tenant: [
                (
                    pool.submit(fio, tenant, node, seconds, "--rate_iops=20"),
                    pool.submit(objects, key, tenant, node, seconds),
                )
                for node in NODES
            ]
            for tenant, key in keys.items()
        }
        meanwhile()
    for tenant, pairs in jobs.items():
        after, gaps = figures(tenant)
        by_node = [disk.result() + bucket.result() for disk, bucket in pairs]
        yield tenant, by_node, after - before[tenant], gaps


def test_a_limit_holds_over_three_nodes(keys):
    hedgerow("tenant", "set", "acme", "--max-iops", str(IOPS_MAX))
    began = time.monotonic()
    with ThreadPoolExecutor(len(NODES)) as pool:
        counts = pool.map(lambda node: fio("acme", node, 10, "--iodepth=4"), NODES)
        requests = sum(count.total() for count in counts) / BLOCK_BYTES
    note(f"{requests / 10:.0f} IOPS of {IOPS_MAX}")
    assert 0 < requests <= 1.1 * IOPS_MAX * (time.monotonic() - began)
    hedgerow("tenant", "set", "acme", "--max-iops", "none")


def test_usage_is_what_the_clients_have_counted(keys):
    for tenant, by_node, counted, gaps in load(keys, 5, lambda: None):
        assert (counted, gaps) == (sum(by_node, Counter()), []), tenant
    note("usage is exact")


def test_usage_names_what_a_killed_node_has_not_reported(keys):
    def kill():
        time.sleep(12)
        print("kill node-3", flush=True)

    for tenant, by_node, counted, gaps in load(keys, 16, kill):
        assert [(gap["kind"], gap["node"]) for gap in gaps] == [("traffic", "node-3")]
        all_nodes, survivors = sum(by_node, Counter()), by_node[0] + by_node[1]
        for figure, amount in all_nodes.items():
            assert survivors[figure] < counted[figure] <= 1.01 * amount, (tenant, figure)
        note(f"after the kill {tenant} has {counted.total() / all_nodes.total():.1%} and a gap")
