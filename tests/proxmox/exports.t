#!/usr/bin/perl -T
# The disk and the session through which a task reads a snapshot last as long as the task does.

use v5.36;

use Test::More;
use TestStorage qw(error_of wait_until);

my $CLAIMS  = $PVE::Storage::Custom::Hedgerow::Claims::FOLDER;
my $storage = TestStorage->add('exports');
my $volume  = $storage->allocate(100);
$storage->call('volume_snapshot', $volume, 'one');

my $logouts = 0;
local *PVE::Storage::Custom::Hedgerow::Device::disconnect = sub ($device) {
    $logouts++ if $device->{target} =~ /:snapshot-/;
};

# As pvestatd does every 10 s. Returns the number of disks that export a snapshot.
sub sweep () {
    $storage->call('status');
    return $storage->disk_count - 1;
}

subtest "one task's end leaves another's source, and the last one's leaves nothing" => sub {
    my $kill = $storage->task($volume, 'one');
    $storage->call($_, $volume, 'one') for qw(activate_volume unmap_volume deactivate_volume);
    is(sweep(),  1, 'the disk stays before the other task has logged in');
    is($logouts, 0, 'and so does the session');
    $kill->();
    is(sweep(),  0, 'the disk goes, although that task never deactivated it');
    is($logouts, 1, 'with its session');
    is_deeply([glob("$CLAIMS/*")], [], 'and its record');
};

subtest 'a guest that stops or migrates leaves nothing' => sub {
    $storage->task($volume, 'one')->();
    $storage->call('deactivate_volume', $volume);
    is($storage->disk_count, 1);
};

subtest 'a device that is still mounted stays' => sub {
    $storage->task($volume, 'one')->();
    {
        local *PVE::Storage::Custom::Hedgerow::Device::is_in_use = sub (@) { 1 };
        is(sweep(), 1, 'while it is mounted');
    }
    is(sweep(), 0, 'but no longer');
};

subtest 'a snapshot that a task has activated is not deleted' => sub {
    my $kill = $storage->task($volume, 'one');
    local $PVE::Storage::Custom::Hedgerow::Release::SECONDS = 0;
    like(error_of { $storage->call('volume_snapshot_delete', $volume, 'one') }, qr/another task/);
    like(error_of { $storage->free($volume) },                                  qr/another task/);
    $kill->();
};

subtest "a host leaves another host's disk, until the snapshot is deleted" => sub {
    my $kill = do {
        local $PVE::INotify::NAME                             = 'pve-2';
        local $PVE::Storage::Custom::Hedgerow::Claims::FOLDER = "$CLAIMS-2";
        $storage->task($volume, 'one');
    };
    is($storage->disk_count, 3, 'each host has a disk');
    is(sweep(),              1, 'this host removes its own');
    $kill->();
    $storage->call('volume_snapshot_delete', $volume, 'one');
    is($storage->disk_count, 1, 'a host that has died leaves nothing for good');
};

done_testing();
