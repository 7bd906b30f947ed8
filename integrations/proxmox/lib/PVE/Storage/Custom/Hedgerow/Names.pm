package PVE::Storage::Custom::Hedgerow::Names;

# Translates between Proxmox's names and Hedgerow's. It does no I/O.
#
# The volume vm-100-disk-0 is the disk vm-100-disk-0.NAMESPACE, and a storage owns only disks of
# that form. The namespace comes last, so that a copy which Hedgerow names by appending to a name,
# as `snapshot export` does, is not taken for a volume.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Exporter    qw(import);

our @EXPORT_OK = qw(
    disk_name export_name export_of export_prefix parse_volume
    proxmox_snapshot_name snapshot_name target_name volume_name
);

my $DISK_NAME_BYTES_MAX = 128;
my $TARGET_PREFIX       = 'iqn.2026-11.io.hedgerow:';

# It keeps Proxmox's snapshots apart from those of Hedgerow's schedules and backups.
my $SNAPSHOT_PREFIX = 'pve.';
my $SUFFIX          = qr/[\w.-]+/a;

# Returns { name, vmid, is_base, base_name, base_vmid }, untainted.
sub parse_volume ($volname) {
    my ($base_name, $base_vmid, $name, $kind, $vmid) =
        $volname =~ m{\A (?: (base-([0-9]+)-$SUFFIX) / )? ((base|vm)-([0-9]+)-$SUFFIX) \z}x
        or die "'$volname' is not a volume name such as vm-100-disk-0\n";
    return {
        name      => $name,
        vmid      => $vmid,
        is_base   => $kind eq 'base' ? 1 : 0,
        base_name => $base_name,
        base_vmid => $base_vmid,
    };
}

# A disk's name has no capitals or underscores, but a state volume is named after its snapshot.
# So A is written .a, _ is written .0, and a dot .1.
sub disk_name ($namespace, $volname) {
    my $name = parse_volume($volname)->{name};
    $name =~ s/([A-Z_.])/'.' . ($1 =~ tr{A-Z_.}{a-z01}r)/ge;
    if (length("$name.$namespace") > $DISK_NAME_BYTES_MAX) {
        die "the volume name '$volname' is too long for a Hedgerow disk\n";
    }
    return "$name.$namespace";
}

# The inverse of disk_name(). Returns undef for a disk that is not a volume of the namespace.
sub volume_name ($namespace, $disk_name) {
    my ($name) =
        $disk_name =~ /\A ((?:base|vm)-[0-9]+- (?:[a-z0-9-]|[.][a-z01])+) [.]\Q$namespace\E \z/x
        or return;
    return $name =~ s/[.](.)/$1 =~ tr{a-z01}{A-Z_.}r/ger;
}

# The read-only clone through which a host reads a snapshot.
sub export_name ($namespace, $volname, $snapname, $host) {
    return export_prefix($volname, $snapname) . _digest($host) . ".$namespace";
}

# What the exports of a snapshot, or of all snapshots of the volume, begin with.
sub export_prefix ($volname, $snapname = undef) {
    my $prefix = 'snapshot-' . _digest(parse_volume($volname)->{name}) . '-';
    return defined($snapname) ? $prefix . _digest(snapshot_name($snapname)) : $prefix;
}

# Returns the disk's name, untainted, if the disk is an export with the prefix.
sub export_of ($namespace, $prefix, $disk_name) {
    my ($name) = $disk_name =~ /\A ($prefix [0-9a-f]* [.]\Q$namespace\E) \z/x;
    return $name;
}

sub snapshot_name ($snapname) {
    my ($name) = $snapname =~ /\A([\w-]{1,100})\z/a
        or die "'$snapname' is not a snapshot name: use up to 100 letters, digits, - and _\n";
    return $SNAPSHOT_PREFIX . $name;
}

# The inverse of snapshot_name(). Returns undef for a snapshot that Proxmox has not taken.
sub proxmox_snapshot_name ($name) {
    my ($snapname) = $name =~ /\A\Q$SNAPSHOT_PREFIX\E([\w-]+)\z/a;
    return $snapname;
}

sub target_name ($disk_name) {
    return $TARGET_PREFIX . $disk_name;
}

sub _digest ($text) {
    my ($digest) = sha256_hex($text) =~ /\A([0-9a-f]{16})/;
    return $digest;
}

1;
