"""Stands in for `nvme connect`: takes its options, and prints the disk's size in bytes."""

import argparse

from host import Controller

parser = argparse.ArgumentParser()
parser.add_argument("--transport", choices=["tcp"], required=True)
for option in ["--traddr", "--trsvcid", "--nqn"]:
    parser.add_argument(option, required=True)
options = parser.parse_args()
with Controller(f"{options.traddr}:{options.trsvcid}", options.nqn) as controller:
    controller.await_optimized()
    controller.read(0, 4096)
    print(controller.size())
