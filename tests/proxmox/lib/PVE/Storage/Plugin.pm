package PVE::Storage::Plugin;

# A stand-in for the base class of Proxmox's storage plug-ins, with the two methods that ours uses.

use v5.36;

use List::Util qw(first);

our @SHARED_STORAGE;

# A test can act as another task, which gets the lock whenever the plug-in has given it up.
our $AFTER_UNLOCK = sub { };

sub find_free_diskname ($class, $storeid, $scfg, $vmid, @) {
    my @volids = map { $_->{volid} } $class->list_images($storeid, $scfg, $vmid)->@*;
    my %taken  = map { $_ => 1 } map { /-disk-([0-9]+)\z/ } @volids;
    return "vm-$vmid-disk-" . first { !$taken{$_} } 0 .. @volids;
}

# Each test has a storage of its own, so nothing needs a lock.
sub cluster_lock_storage ($class, $storeid, $is_shared, $timeout, $work) {
    my $result;
    my $error = eval { $result = $work->(); 1 } ? undef : $@;
    $AFTER_UNLOCK->();
    die $error if defined($error);
    return $result;
}

1;
