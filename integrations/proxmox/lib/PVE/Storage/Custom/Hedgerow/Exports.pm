package PVE::Storage::Custom::Hedgerow::Exports;

# The read-only clones through which hosts read snapshots.
#
# Each host has exports of its own, so a host's claims tell whether any task needs one of them.
# Another host's export is removed only with its snapshot or volume, and never while it is in use.

use v5.36;

use PVE::INotify ();

use PVE::Storage::Custom::Hedgerow::Claims;
use PVE::Storage::Custom::Hedgerow::Device;
use PVE::Storage::Custom::Hedgerow::Names
    qw(disk_name export_name export_of export_prefix snapshot_name);
use PVE::Storage::Custom::Hedgerow::Release;

sub new ($class, $settings, $disks) {
    return bless { settings => $settings, namespace => $settings->namespace, disks => $disks },
        $class;
}

sub name_of ($self, $volname, $snapname) {
    return export_name($self->{namespace}, $volname, $snapname, PVE::INotify::nodename());
}

# Returns this host's export, which lasts until release() or the end of the task. A new export gets
# the access rules that $rules returns.
sub claim ($self, $volname, $snapname, $rules) {
    my ($disks, $name) = ($self->{disks}, $self->name_of($volname, $snapname));
    my $volume   = disk_name($self->{namespace}, $volname);
    my $snapshot = $disks->get_snapshot($volume, snapshot_name($snapname));
    PVE::Storage::Custom::Hedgerow::Claims::take($name);
    if (my $export = $disks->find($name)) {
        my $parent = $export->{parent} // { disk_id => -1 };
        return $export
            if $parent->{disk_id} == $snapshot->{disk_id}
            && $parent->{snapshot_id} == $snapshot->{id};

        # It shows an earlier snapshot of that name, which was deleted outside Proxmox.
        $self->_remove($name);
    }
    my %fields = (
        name        => $name,
        description => "Proxmox VE reads $snapshot->{disk}\@$snapshot->{name} through this disk",
        snapshot    => $snapshot->{name},
        read_only   => \1,
        access      => $rules->(),
    );
    return $disks->ensure_clone(\%fields, $volume);
}

sub release ($self, $volname, $snapname) {
    PVE::Storage::Custom::Hedgerow::Claims::release_one($self->name_of($volname, $snapname));
    return;
}

# Removes this host's exports that no task claims, and their sessions. It waits for no user, and
# asks no node unless there is such an export. What it cannot remove is left to the next sweep.
sub sweep ($self) {
    for my $name (PVE::Storage::Custom::Hedgerow::Claims::recorded($self->{namespace})) {
        my $remove = sub {
            my $device = PVE::Storage::Custom::Hedgerow::Device->new($name);
            return 0 if $device->is_in_use;
            $device->disconnect;
            return $self->{disks}->remove_if_unused($name);
        };
        eval { PVE::Storage::Custom::Hedgerow::Claims::remove_unclaimed($name, $remove); 1 }
            or warn "cannot remove the disk $name yet: ${\ ($@ =~ s/\n\z//r)}\n";
    }
    return;
}

# Removes all hosts' exports of a snapshot, or of all snapshots of the volume.
sub remove_all ($self, $volname, $snapname = undef) {
    my $prefix = export_prefix($volname, $snapname);
    my %is_own =
        map { $_ => 1 } PVE::Storage::Custom::Hedgerow::Claims::recorded($self->{namespace});
    for my $disk ($self->{disks}->search($prefix)) {
        my $name = export_of($self->{namespace}, $prefix, $disk->{name}) // next;
        $is_own{$name} ? $self->_remove_own($name) : $self->_remove($name);
    }
    return;
}

sub _remove_own ($self, $name) {
    PVE::Storage::Custom::Hedgerow::Claims::release_all($name);
    my $remove = sub { $self->_remove($name); 1 };
    my $is_removed =
        sub { PVE::Storage::Custom::Hedgerow::Claims::remove_unclaimed($name, $remove) };
    my $seconds = $PVE::Storage::Custom::Hedgerow::Release::SECONDS;
    PVE::Storage::Custom::Hedgerow::Release::wait_for($seconds, $is_removed)
        or $self->{settings}->fail("another task still reads a snapshot through the disk $name");
    return;
}

sub _remove ($self, $name) {
    PVE::Storage::Custom::Hedgerow::Device->new($name)->disconnect;
    $self->{disks}->remove($name);
    return;
}

1;
