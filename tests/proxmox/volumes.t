#!/usr/bin/perl -T
# Volumes are allocated, listed, grown, turned into templates, cloned, renamed and freed.

use v5.36;

use Test::More;
use TestStorage qw(error_of run $PLUGIN);

my $storage = TestStorage->add('volumes', class => 'silver');

subtest 'a volume is a clustered disk of the class, with exactly its size' => sub {
    is($storage->allocate(100),             'vm-100-disk-0', 'the first name');
    is($storage->allocate(100, undef, 528), 'vm-100-disk-1', 'the next name');
    is_deeply([($storage->call('volume_size_info', 'vm-100-disk-1'))[0, 1]], [540_672, 'raw']);
    my $disk = $storage->disk('vm-100-disk-0');
    is($disk->{class}, 'silver', 'class');
    ok($disk->{policy}{clustered}, 'clustered');
    my $name = $storage->allocate(200, 'vm-200-state-Before_v1.2', 0.7);
    is_deeply($storage->volnames(200), [$name], 'capitals, underscores and dots come back');
    is(scalar($storage->call('volume_size_info', $name)), 1024, 'a size is rounded up to blocks');
    is_deeply($storage->volnames(undef, ['volumes:vm-100-disk-1']), ['vm-100-disk-1'], 'a list');
};

subtest 'bad requests are refused with their cause' => sub {
    like(error_of { $storage->allocate(100, 'vm-100-disk-0') },           qr/already exists/);
    like(error_of { $storage->allocate(100, 'vm-101-disk-0') },           qr/begin with 'vm-100-'/);
    like(error_of { $storage->allocate(100, 'vm-100-../../x') },          qr/not a volume name/);
    like(error_of { $storage->allocate(100, 'vm-100-' . 'x' x 120) },     qr/too long/);
    like(error_of { $storage->allocate(100, undef, 0) },                  qr/cannot be empty/);
    like(error_of { $storage->call('alloc_image', 100, 'qcow2', '', 4) }, qr/only the format raw/);
    like(error_of { $storage->call('volume_resize', 'vm-100-disk-0', 4096) }, qr/cannot shrink/);
    like(error_of { $storage->call('activate_volume', 'vm-100-disk-9') },     qr/does not exist/);
};

subtest 'QEMU reaches a volume by its path and by its options' => sub {
    my @early = $storage->path('vm-100-cloudinit');
    $storage->allocate(100, 'vm-100-cloudinit', 4096);
    is_deeply([$storage->path('vm-100-cloudinit')], [$early[0], 100, 'images'], 'known early');
    ok($storage->call('activate_volume', 'vm-100-cloudinit', 'one'), 'a clone names a snapshot');
    ok($storage->io('vm-100-disk-0', 'read -P 0 0 8M', 'write -P 1 0 1M'), 'by its path');
    my $file = $storage->call('qemu_blockdev_options', 'vm-100-disk-0', '10.0', {});
    is($file->{'initiator-name'}, 'iqn.2026-01.test:pve-1', "the host's name");
    my $image = 'json:' . JSON->new->encode({ driver => 'raw', file => $file });
    ok(run('qemu-io', '-c', 'read -P 1 0 1M', $image =~ /(.*)/), 'by its options');
    is($storage->call('volume_resize', 'vm-100-disk-0', 16 << 20, 1), 16 << 20, 'it grows');
    ok($storage->io('vm-100-disk-0', 'write -P 2 15M 1M'), 'beyond its former end');
};

subtest 'a linked clone starts from its template, and is listed below it' => sub {
    my $base = $storage->call('create_base', 'vm-100-disk-0');
    is($base, 'base-100-disk-0', 'template');
    ok($PLUGIN->volume_has_feature({},  'clone', 'volumes', $base),           'can be cloned');
    ok(!$PLUGIN->volume_has_feature({}, 'clone', 'volumes', 'vm-100-disk-1'), 'others cannot');
    my $clone = $storage->call('clone_image', $base, 101);
    is_deeply([$PLUGIN->parse_volname($clone)],
        ['images', 'vm-101-disk-0', 101, $base, 100, 0, 'raw']);
    ok($storage->io($clone, 'read -P 1 0 1M', 'write -P 3 0 1M'), 'the clone');
    ok($storage->io($base, 'read -P 1 0 1M'), 'the template is unchanged');
    is($storage->call('rename_volume', $clone, 102), "volumes:$base/vm-102-disk-0", 'renamed');
    is_deeply($storage->volnames(102), ["$base/vm-102-disk-0"], 'by which Proxmox guards the base');
    ok($storage->io("$base/vm-102-disk-0", 'read -P 3 0 1M'), 'with its data');
};

subtest "a storage neither lists nor frees another's disks" => sub {
    my $other = TestStorage->add('other');
    $other->allocate(100, 'vm-100-disk-1');
    my $copy = $other->disk_name('vm-100-disk-1') . '-restored';
    $other->api('POST', '/disks', json => { name => $copy, size_bytes => 4096 });
    is_deeply($other->volnames, ['vm-100-disk-1'], 'its own volume alone');
    $other->call('free_image', 'vm-100-disk-1');
    is($storage->disk('vm-100-disk-1')->{size_bytes}, 540_672, 'the namesake stays');
};

subtest 'a volume in use is not freed, and a freed name gives an empty volume' => sub {
    my $kill  = $storage->guest('vm-100-disk-1');
    my $error = error_of {
        local $PVE::Storage::Custom::Hedgerow::Release::SECONDS = 0;
        $storage->free('vm-100-disk-1');
    };
    like($error, qr/still in use by iqn/);
    my $unlocks = 0;
    local $PVE::Storage::Plugin::AFTER_UNLOCK = sub { $kill->() if !$unlocks++ };
    $storage->free('vm-100-disk-1');
    cmp_ok($unlocks, '>', 1, "a deletion waits for the guest outside the storage's lock");
    is($storage->allocate(100), 'vm-100-disk-1', 'the same name');
    ok($storage->io('vm-100-disk-1', 'read -P 0 0 8M'), 'zeros');
};

subtest 'a held snapshot ends a deletion at once, without the advice to force' => sub {
    my $volume    = $storage->allocate(300);
    my $snapshots = '/disks/' . $storage->disk_name($volume) . '/snapshots';
    $storage->call('volume_snapshot', $volume, 'one');
    $storage->api('PUT', "$snapshots/pve.one/holds/audit");
    my $unlocks = 0;
    local $PVE::Storage::Plugin::AFTER_UNLOCK = sub { $unlocks++ };
    like(error_of { $storage->free($volume) }, qr/is held by audit [(]held[)]$/);
    is($unlocks, 1, 'one attempt');
};

done_testing();
