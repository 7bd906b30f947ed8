"""Connects vCenter to a Hedgerow cluster; the command is in `hedgerow_vsphere.cli`."""

VERSION = "0.1.0"


class Failure(Exception):
    """What went wrong, in words for the user."""
