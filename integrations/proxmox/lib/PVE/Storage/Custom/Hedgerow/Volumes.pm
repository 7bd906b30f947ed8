package PVE::Storage::Custom::Hedgerow::Volumes;

# A storage's volumes and snapshots, by their Proxmox names, for the time of one call from Proxmox.
#
# Every volume is a clustered disk, so both hosts of a live migration can use it through any node.
# A template's volume has the snapshot __base__, from which its linked clones are made.

use v5.36;

use POSIX       qw(ceil);
use Time::Local qw(timegm_modern);

use PVE::Storage::Custom::Hedgerow::Access;
use PVE::Storage::Custom::Hedgerow::Api qw(number);
use PVE::Storage::Custom::Hedgerow::Device;
use PVE::Storage::Custom::Hedgerow::Disks;
use PVE::Storage::Custom::Hedgerow::Exports;
use PVE::Storage::Custom::Hedgerow::Names
    qw(disk_name parse_volume proxmox_snapshot_name snapshot_name target_name volume_name);
use PVE::Storage::Custom::Hedgerow::Portals;

# Whatever the class says: firmware and EFI variable stores need it.
our $BLOCK_BYTES = 512;
our $DESCRIPTION = 'Proxmox VE volume';

my $BASE_SNAPSHOT = snapshot_name('__base__');

# All requests of the object together take at most $seconds.
sub new ($class, $settings, $seconds) {
    my $api   = PVE::Storage::Custom::Hedgerow::Api->new($settings, $seconds);
    my $disks = PVE::Storage::Custom::Hedgerow::Disks->new($settings, $api);
    return bless {
        settings  => $settings,
        namespace => $settings->namespace,
        api       => $api,
        disks     => $disks,
        exports   => PVE::Storage::Custom::Hedgerow::Exports->new($settings, $disks),
        portals   => PVE::Storage::Custom::Hedgerow::Portals->new($settings, $api),
        access    => PVE::Storage::Custom::Hedgerow::Access->new($settings, $api),
    }, $class;
}

sub api ($self) {
    return $self->{api};
}

sub disks ($self) {
    return $self->{disks};
}

sub exports ($self) {
    return $self->{exports};
}

# The disk through which this host reaches a volume, or its snapshot.
sub disk_of ($self, $volname, $snapname = undef) {
    return $self->{exports}->name_of($volname, $snapname) if length($snapname);
    return disk_name($self->{namespace}, $volname);
}

# Returns { volname, vmid, parent, size, used } for each volume.
sub list ($self) {
    return map { $self->_describe($_) } $self->{disks}->search(".$self->{namespace}");
}

sub describe ($self, $volname) {
    return $self->_describe($self->{disks}->get($self->disk_of($volname)));
}

sub _describe ($self, $disk) {
    my $name   = volume_name($self->{namespace}, $disk->{name}) // return;
    my $parent = $disk->{parent};
    my $base =
           $parent
        && $parent->{snapshot} eq $BASE_SNAPSHOT
        && volume_name($self->{namespace}, $parent->{disk});
    $base = undef if !$base || !parse_volume($base)->{is_base};
    return {
        volname => $base ? "$base/$name" : $name,
        vmid    => parse_volume($name)->{vmid},
        parent  => $base && "$base\@__base__",
        size    => number($disk->{size_bytes}),
        used    => number($disk->{used_bytes}),
    };
}

# Returns the new disk.
sub allocate ($self, $volname, $size_bytes, $description = $DESCRIPTION) {
    $self->{settings}->fail('a volume cannot be empty') if $size_bytes <= 0;
    my $class  = $self->{settings}->service_class;
    my %fields = (
        name        => $self->disk_of($volname),
        description => $description,
        size_bytes  => _whole_blocks($size_bytes),
        block_size  => 0 + $BLOCK_BYTES,
        clustered   => \1,
        defined($class) ? (class => $class) : (),
    );
    return $self->_create(\%fields);
}

sub clone ($self, $base_volname, $volname) {
    my %fields = (
        name        => $self->disk_of($volname),
        description => $DESCRIPTION,
        snapshot    => $BASE_SNAPSHOT,
    );
    $self->_create(\%fields, $self->disk_of($base_volname));
    return;
}

sub _create ($self, $fields, $parent = undef) {
    return $self->{disks}->create({ %$fields, access => $self->{access}->initial_rules }, $parent);
}

# Returns false if the volume did not exist.
sub free ($self, $volname) {
    $self->_release($volname);
    return $self->{disks}->remove($self->disk_of($volname));
}

sub rename_to ($self, $volname, $new_volname) {
    $self->_release($volname);
    $self->{disks}->rename_to($self->disk_of($volname), $self->disk_of($new_volname));
    return;
}

# The rename comes last, so that a failure leaves the volume under the name that Proxmox knows.
sub make_template ($self, $volname, $base_volname) {
    $self->_release($volname);
    $self->take_base_snapshot($volname);
    $self->rename_to($volname, $base_volname);
    return;
}

# It replaces the snapshot of an earlier attempt, since the guest may have written since.
sub take_base_snapshot ($self, $volname) {
    $self->{disks}->remove_snapshot($self->disk_of($volname), $BASE_SNAPSHOT);
    $self->{disks}->take_snapshot($self->disk_of($volname), $BASE_SNAPSHOT);
    return;
}

# Returns the new size.
sub grow ($self, $volname, $size_bytes) {
    my ($name, $new_bytes) = ($self->disk_of($volname), _whole_blocks($size_bytes));
    $self->{disks}->grow($name, $new_bytes);
    $self->{portals}->announce($name);
    _device($name)->grow($new_bytes);
    return $new_bytes;
}

# Returns { id, timestamp } by snapshot name.
sub snapshots ($self, $volname) {
    my ($name, %snapshots) = ($self->disk_of($volname));
    return {} if !$self->{disks}->find($name);
    for my $snapshot ($self->{disks}->snapshots($name)) {
        my $snapname = proxmox_snapshot_name($snapshot->{name}) // next;
        my ($year, $month, $day, @time) = $snapshot->{created_at} =~ /([0-9]+)/g;
        $snapshots{$snapname} = {
            id        => number($snapshot->{id}),
            timestamp => timegm_modern(@time[2, 1, 0], $day, $month - 1, $year),
        };
    }
    return \%snapshots;
}

sub take_snapshot ($self, $volname, $snapname) {
    $self->{disks}->take_snapshot($self->disk_of($volname), snapshot_name($snapname));
    return;
}

# A container's backup deletes its snapshot without deactivating it.
sub remove_snapshot ($self, $volname, $snapname) {
    $self->{exports}->remove_all($volname, $snapname);
    $self->{disks}->remove_snapshot($self->disk_of($volname), snapshot_name($snapname));
    return;
}

# Proxmox asks this for all of a guest's volumes before it stops the guest and rolls back the first.
sub check_rollback ($self, $volname, $snapname) {
    my $name = $self->disk_of($volname);
    $self->{settings}->fail("the disk $name is protected, and so cannot be rolled back")
        if $self->{disks}->get($name)->{protected};
    $self->{disks}->get_snapshot($name, snapshot_name($snapname));
    return;
}

sub roll_back ($self, $volname, $snapname) {
    _device($self->disk_of($volname))->disconnect;
    $self->{disks}->revert($self->disk_of($volname), snapshot_name($snapname));
    return;
}

# Makes the volume or snapshot reachable from this host, and returns the portal to use.
sub activate ($self, $volname, $snapname = undef) {
    # A clone from a snapshot activates that snapshot of the cloud-init volume, which has none.
    $snapname = undef if $volname =~ /\Avm-[0-9]+-cloudinit\z/;
    my $name = $self->disk_of($volname, $snapname);
    my $disk =
        length($snapname)
        ? $self->{exports}->claim($volname, $snapname, sub { $self->{access}->initial_rules })
        : $self->{disks}->get($name);
    $self->{settings}->fail("the disk $name is being rolled back") if $disk->{reverting};
    $self->{portals}->refresh($name);
    $self->{access}->grant($disk, $self->{portals}->sources($name));
    my $portal = $self->{portals}->working($name, parse_volume($volname)->{vmid});

    if (my @barred = $self->{access}->barred_names($disk, $portal)) {
        # A session from before the bar would write what it has cached of the former contents.
        _device($name)->disconnect;
        $self->{access}->admit($disk, @barred);
    }
    return $portal;
}

# It needs no node, so a guest can be stopped during an outage.
sub deactivate ($self, $volname, $snapname = undef) {
    $self->{exports}->release($volname, $snapname) if length($snapname);
    $self->unmap_device($volname, $snapname);
    $self->{exports}->sweep;
    return;
}

# Returns the portal and the target for QEMU.
sub locate ($self, $volname, $snapname = undef) {
    my $name = $self->disk_of($volname, $snapname);
    return ($self->{portals}->best($name, parse_volume($volname)->{vmid}), target_name($name));
}

# Returns the path of a block device.
sub map_device ($self, $volname, $snapname = undef) {
    my $name = $self->disk_of($volname, $snapname);
    return _device($name)->connect_to(sub { $self->activate($volname, $snapname) });
}

# Another task may be about to mount a snapshot's device, so that goes only with its export.
sub unmap_device ($self, $volname, $snapname = undef) {
    _device($self->disk_of($volname))->disconnect if !length($snapname);
    return;
}

# Removes what depends on the volume's name: its device on this host, and its snapshots' exports.
sub _release ($self, $volname) {
    _device($self->disk_of($volname))->disconnect;
    $self->{exports}->remove_all($volname);
    return;
}

sub _device ($disk_name) {
    return PVE::Storage::Custom::Hedgerow::Device->new($disk_name);
}

sub _whole_blocks ($bytes) {
    return number(sprintf('%.0f', ceil($bytes / $BLOCK_BYTES))) * $BLOCK_BYTES;
}

1;
