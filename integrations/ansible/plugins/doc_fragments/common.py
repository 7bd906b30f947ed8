"""The documentation of options that several modules have."""


class ModuleDocFragment:
    DOCUMENTATION = """
options:
  api_url:
    description: The API of any node, such as C(https://10.0.0.1:7480). Or set E(HEDGEROW_API).
    type: str
    required: true
  api_token: {description: A REST token. Or set E(HEDGEROW_TOKEN)., type: str}
  api_token_file: {description: A file with the token. It overrides O(api_token)., type: path}
  ca_file: {description: The cluster's C(ca.pem)., type: path}
  name: {description: The name of the object., type: str, required: true}
  state:
    description: Whether the object exists.
    type: str
    choices: [present, absent]
    default: present
notes:
  - Supports check mode and diff mode. An option that is left out keeps its current value.
  - Sizes and times are written as on the command line, such as 1.5TiB or 2w. A time needs a unit.
  - Write a name or a secret that looks like a number in quotes, since YAML reads 010 as 8.
  - Returns the object as C(resource).
"""

    POLICY = """
options:
  description: {description: Free text., type: str}
  replication_factor: {description: The number of copies., type: int}
  placement:
    description: How the copies are spread.
    type: str
    choices: [agnostic, rack-aware, data-centre-aware]
  residence: {description: The kind of drive., type: str, choices: [hdd, flash, auto]}
  compression: {description: Whether data is compressed., type: bool}
  deduplication: {description: Whether equal blocks are stored once., type: bool}
  encryption:
    description: The cipher.
    type: str
    choices: [none, xchacha20-poly1305, aes-256-gcm]
  erasure: {description: The erasure code., type: str, choices: ["2+1", "2+2", "4+2", "off"]}
  block_size: {description: The block size in bytes., type: int, choices: [512, 4096, 65536]}
  max_iops: {description: Requests a second. 0 removes the limit., type: int}
  max_bandwidth: {description: "Bytes a second, such as 100MiB/s. 0 removes the limit.", type: str}
"""

    VOLUME = """
options:
  class: {description: The class of service. An empty string removes it., type: str}
  tenant: {description: The owner. An empty string removes it., type: str}
  keep_access:
    description:
      - Let the hosts and grants that it admits keep their access when O(tenant) changes.
      - Without it or O(drop_access), the task must change a rule too. Its rules then replace all.
    type: bool
    default: false
  drop_access:
    description: When O(tenant) changes, remove the grants, and the rules that the task lacks.
    type: bool
    default: false
  protected:
    description: Whether deletion is refused. A tenant cannot lift the provider's protection.
    type: bool
  force:
    description: Delete it even if a host uses it, a snapshot is held, or a bucket has objects.
    type: bool
    default: false
  purge:
    description: Let a deletion destroy it, instead of moving it to the trash. Not for tenants.
    type: bool
    default: false
notes:
  - The block size, deduplication and encryption are fixed at creation.
"""

    SIZE = """
options:
  size: {description: "The size, such as 10GiB. Required for a creation.", type: str}
  allow_shrink:
    description: Allow a smaller size. A disk loses the data beyond its new end.
    type: bool
    default: false
  keep_larger:
    description: Leave a larger size as it is, so that O(size) is a minimum.
    type: bool
    default: false
"""
