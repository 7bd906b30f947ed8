package PVE::Storage::Custom::Hedgerow::Disks;

# Changes to disks and snapshots, by their Hedgerow names, that are safe to repeat.
#
# Each change begins with a read. That finds a node which answers, and tells what existed before:
# if a repeated request then meets `exists` or `not_found`, its own earlier attempt was the cause.
# Nothing here uses force, so a disk that a host uses is never deleted, renamed or reverted, and
# one with a held snapshot is never deleted.

use v5.36;

use List::Util qw(min uniq);

use PVE::Storage::Custom::Hedgerow::Api qw(route);
use PVE::Storage::Custom::Hedgerow::Release;

# A deletion reports a disk in use by the second code.
my %IN_USE = (in_use => 1, force_required => 1);

# For naming the hosts after the wait for them, which may have used up the call's time.
my $LOOKUP_SECONDS = 4;

# A revert moves no data, but visits the disk's whole map.
my $REVERT_SECONDS = 3600;

sub new ($class, $settings, $api) {
    return bless { settings => $settings, api => $api }, $class;
}

sub find ($self, $name) {
    return $self->{api}->find(route('disks', $name));
}

sub get ($self, $name) {
    return $self->find($name) // $self->{settings}->fail("the disk $name does not exist");
}

# The block disks that match the text, which may include other owners' disks.
sub search ($self, $text) {
    return grep { $_->{kind} eq 'block' } $self->{api}->list('/disks', search => $text);
}

# Creates the disk that $fields describes, as a clone if $parent names a disk.
sub create ($self, $fields, $parent = undef) {
    my $name = $fields->{name};
    $self->{settings}->fail("the disk $name already exists") if $self->find($name);
    $self->_post_new($parent ? route('disks', $parent, 'clones') : '/disks', $fields);
    return $self->get($name);
}

# Creates a clone that another task may be creating at the same moment.
sub ensure_clone ($self, $fields, $parent) {
    my $answer = $self->{api}->ask('POST', route('disks', $parent, 'clones'), json => $fields);
    $self->{api}->check($answer, 'exists');
    return $self->get($fields->{name});
}

# Returns false if the disk did not exist.
sub remove ($self, $name) {
    return 0 if !$self->find($name);
    my $answer = $self->_when_released($name, 'DELETE', route('disks', $name));
    $self->{api}->check($answer, 'not_found');
    return 1;
}

# Deletes the disk unless a host uses it. Returns whether the disk is gone.
sub remove_if_unused ($self, $name) {
    return 1 if !$self->find($name);
    my $answer = $self->{api}->ask('DELETE', route('disks', $name));
    $self->{api}->check($answer, 'not_found', keys %IN_USE);
    return !$IN_USE{ $answer->{code} };
}

sub rename_to ($self, $name, $new_name) {
    my $disk = $self->get($name);
    $self->{settings}->fail("the disk $new_name already exists") if $self->find($new_name);
    my $path    = route('disks', $name, 'rename');
    my @options = (json => { name => $new_name }, if_match => $disk);
    my $answer  = $self->_when_released($name, 'POST', $path, @options);
    my $renamed = $answer->{code} && $self->find($new_name);
    $self->{api}->check($answer) if !$renamed || $renamed->{id} != $disk->{id};
    return;
}

sub grow ($self, $name, $size_bytes) {
    my $present = $self->get($name)->{size_bytes};
    $self->{settings}->fail("the disk $name has $present bytes, and cannot shrink to $size_bytes")
        if $size_bytes < $present;
    return if $size_bytes == $present;
    my $path = route('disks', $name, 'resize');
    $self->{api}->call('POST', $path, json => { size_bytes => 0 + $size_bytes });
    return;
}

sub snapshots ($self, $name) {
    return $self->{api}->list(route('disks', $name, 'snapshots'), space => 'false');
}

sub find_snapshot ($self, $name, $snapshot) {
    my ($found) = grep { $_->{name} eq $snapshot } $self->snapshots($name);
    return $found;
}

sub get_snapshot ($self, $name, $snapshot) {
    return $self->find_snapshot($name, $snapshot)
        // $self->{settings}->fail("the disk $name has no snapshot $snapshot");
}

sub take_snapshot ($self, $name, $snapshot, %fields) {
    $self->{settings}->fail("the disk $name already has a snapshot $snapshot")
        if $self->find_snapshot($name, $snapshot);
    $self->_post_new(route('disks', $name, 'snapshots'), { %fields, name => $snapshot });
    return;
}

sub remove_snapshot ($self, $name, $snapshot) {
    return if !$self->find($name);
    my $answer = $self->{api}->ask('DELETE', route('disks', $name, 'snapshots', $snapshot));
    $self->{api}->check($answer, 'not_found');
    return;
}

# Returns when hosts can use the disk again.
sub revert ($self, $name, $snapshot) {
    my $api = $self->{api};
    $self->get_snapshot($name, $snapshot);
    my $path = route('disks', $name, 'snapshots', $snapshot, 'revert');

    # Proxmox would not know of an undo snapshot, which counts against the quota.
    my @request = ('POST', $path, json => {}, is_keyed => 1);
    my $answer  = $self->_when_released($name, @request, query => { undo => 'false' });

    # A node of 1.0.0 refuses the query, and takes no such snapshot.
    $answer = $self->_when_released($name, @request) if $answer->{code} eq 'malformed';
    $api->check($answer);
    $api->extend($REVERT_SECONDS);
    while ($self->get($name)->{reverting}) {
        $api->pause or $self->{settings}->fail("the rollback of $name is still running");
    }
    return;
}

sub _post_new ($self, $path, $fields) {
    my $answer = $self->{api}->ask('POST', $path, json => $fields, is_keyed => 1);
    $self->{api}->check($answer, $answer->{is_repeat} ? 'exists' : ());
    return;
}

# Repeats a request while the disk is in use, since Proxmox may have stopped its guest just now.
sub _when_released ($self, $name, @request) {
    my ($api, $answer) = ($self->{api});
    my $limit       = $PVE::Storage::Custom::Hedgerow::Release::SECONDS;
    my $seconds     = min($limit, $api->seconds_left - $LOOKUP_SECONDS);
    my $is_released = sub {
        $answer = $api->ask(@request);
        return !$IN_USE{ $answer->{code} };
    };
    return $answer if PVE::Storage::Custom::Hedgerow::Release::wait_for($seconds, $is_released);

    $api->extend($LOOKUP_SECONDS);
    my @hosts = uniq(map { $_->{name} } (($self->find($name) // {})->{clients} // [])->@*);
    return $answer if !@hosts;
    return { code => 'in_use', detail => "the disk $name is still in use by @hosts" };
}

1;
