#!/usr/bin/perl -T
# Snapshots are taken, read, rolled back to and deleted.

use v5.36;

use Test::More;
use TestStorage qw(error_of);

my $storage = TestStorage->add('snapshots');
my $volume  = $storage->allocate(100);

ok($storage->io($volume, 'write -P 1 0 1M'), 'write');
$storage->call('volume_snapshot', $volume, 'First_1');
ok($storage->io($volume, 'write -P 2 0 1M'), 'overwrite');
$storage->call('volume_snapshot', $volume, 'second');

subtest 'bad requests are refused with their cause' => sub {
    like(error_of { $storage->call('volume_snapshot', $volume, 'second') }, qr/already has/);
    like(error_of { $storage->call('volume_snapshot', $volume, '../x') },   qr/not a snapshot/);
    like(error_of { $storage->call('volume_rollback_is_possible', $volume, 'x') }, qr/no snapshot/);
};

subtest 'a snapshot is read through a disk that lasts while it is active' => sub {
    ok($storage->io("$volume\@First_1", 'read -P 1 0 1M'), 'its data');
    is_deeply($storage->volnames, [$volume], 'that disk is no volume');
    $storage->call('deactivate_volume', $volume, 'First_1');
    is($storage->disk_count, 1, 'deactivation deletes it');
};

subtest 'a rollback waits for a killed guest, and keeps newer snapshots' => sub {
    my $kill = $storage->guest($volume);
    $kill->();
    $storage->call('volume_snapshot_rollback', $volume, 'First_1');
    ok($storage->io($volume, 'read -P 1 0 1M'), 'the older data');
    my $snapshots = $storage->call('volume_snapshot_info', $volume);
    is_deeply([sort keys %$snapshots], ['First_1', 'second'], 'both snapshots');
    cmp_ok(abs($snapshots->{second}{timestamp} - time()), '<', 600, 'with their time');
};

subtest 'a rollback works through a node that refuses its query' => sub {
    my $ask = PVE::Storage::Custom::Hedgerow::Api->can('ask');
    local *PVE::Storage::Custom::Hedgerow::Api::ask = sub ($api, $method, $path, %options) {
        $options{query} = { unknown => 'false' } if ($options{query} // {})->{undo};
        return $ask->($api, $method, $path, %options);
    };
    my $other = $storage->allocate(101);
    $storage->call('volume_snapshot', $other, 'empty');
    ok($storage->io($other, 'write -P 2 0 1M'), 'write');
    $storage->call('volume_snapshot_rollback', $other, 'empty');
    ok($storage->io($other, 'read -P 0 0 1M'), 'the older data');
    $storage->call('free_image', $other);
};

subtest 'an active snapshot leaves nothing behind' => sub {
    my $before = $storage->disk_count;
    $storage->call('activate_volume', $volume, $_) for 'First_1', 'second';
    $storage->call('volume_snapshot_delete', $volume, 'second');
    is($storage->disk_count, $before + 1, 'when it is deleted');
    $storage->call('free_image', $volume);
    is($storage->disk_count, $before - 1, 'when its volume is freed');
};

done_testing();
