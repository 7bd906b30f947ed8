#!/usr/bin/perl -T
# A storage's options, token, access rules and space.

use v5.36;

use Test::More;
use TestStorage qw(error_of $PLUGIN);

my $PRIVATE = $PVE::Storage::Custom::Hedgerow::Settings::PRIVATE_FOLDER;
my $storage = TestStorage->add('settings');

subtest 'a bad option is refused when the storage is added' => sub {
    my @cases = (
        [api         => 'ftp://node-1',              qr/hedgerow-api: 'ftp/],
        [api         => 'node-1:70000',              qr/hedgerow-api: 'node-1:70000/],
        [class       => 'a/b?c',                     qr/no class 'a.b.c'/],
        [namespace   => 'a.b',                       qr/hedgerow-namespace/],
        [portals     => 'a/b',                       qr/the portal 'a.b'/],
        ['ip-ranges' => 'any',                       qr/hedgerow-ip-ranges/],
        ['ca-file'   => '/no/such/file',             qr/cannot read/],
        ['ca-file'   => $ENV{OTHER_CA_FILE},         qr/check hedgerow-ca-file/],
        [password    => 'hrt_' . '0' x 64,           qr/unauthenticated/],
        [password    => "a\r\nb",                    qr/characters that no token has/],
        [password    => $ENV{HEDGEROW_VIEWER_TOKEN}, qr/role viewer/],
    );
    for my $case (@cases) {
        my ($option, $value, $cause) = @$case;
        like(error_of { TestStorage->add('bad', $option => $value) }, $cause, $option);
    }
    ok(!-e "$PRIVATE/bad.pw", 'and no token is stored');
};

subtest 'two storages cannot have one namespace' => sub {
    local $TestStorage::CONFIGURED{settings} = $storage->{scfg};
    my $namespace = $storage->{scfg}{'hedgerow-namespace'};
    like(error_of { TestStorage->add('twin', namespace => $namespace) }, qr/'settings' has the/);
};

subtest 'the token is in a private file, and only a working token replaces it' => sub {
    is((stat("$PRIVATE/settings.pw"))[2] & oct('777'), oct('600'), 'mode');
    unlike(join(' ', $storage->{scfg}->%*), qr/hrt_/, 'not in storage.cfg');
    my $update = sub ($token) {
        $storage->call('on_update_hook_full', {}, [], { password => $token });
    };
    like(error_of { $update->('hrt_' . '1' x 64) }, qr/unauthenticated/);
    like(error_of { $update->(undef) },             qr/not deleted/);
    is_deeply($storage->volnames, [], 'the former token still works');
    PVE::Tools::file_set_contents("$PRIVATE/settings.pw", "\xEF\xBB\xBF$ENV{HEDGEROW_TOKEN}\r\n");
    is_deeply($storage->volnames, [], 'also with a byte order mark');
};

subtest 'space is that of one copy of the class' => sub {
    my $status = $storage->api('GET', '/status');
    my $raw    = $status->{used_bytes} + $status->{available_bytes};
    my ($total, $available, $used, $is_active) = $storage->call('status');
    ok($is_active && $used > 0 && $available + $used == $total, 'free and used');

    # The figures move a little, because the pools share a file system with other programs.
    is(sprintf('%.0f', $raw / $total), 3, 'three copies by default');
    ($total) = TestStorage->add('bronze', class => 'bronze')->call('status');
    is(sprintf('%.0f', $raw / $total), 1, 'one copy');
};

subtest "a tenant's storage has its quota" => sub {
    my $tenant = TestStorage->add('tenant', password => $ENV{HEDGEROW_TENANT_TOKEN});
    ok($tenant->io($tenant->allocate(100), 'write 0 4k'), 'a volume');
    is_deeply([$tenant->call('status')], [32 << 20, 24 << 20, 8 << 20, 1], 'space');
    like(error_of { $tenant->allocate(100, undef, 32 * 1024) }, qr/quota_exceeded/);
};

subtest "a disk admits only the Proxmox cluster's hosts" => sub {
    my $volume = $storage->allocate(100);
    my $ranges = sub {
        $storage->call('activate_volume', $volume);
        return join(' ', sort $storage->disk($volume)->{access}{ip_ranges}->@*);
    };
    is_deeply($storage->disk($volume)->{access}{ip_ranges}, ['127.0.0.1/32'], 'from the start');
    PVE::Tools::file_set_contents("$PRIVATE/settings.hosts/pve-2", "192.0.2.2\n");
    local $PVE::Cluster::MEMBERS = { 'pve-1' => {}, 'pve-2' => {} };
    is($ranges->(), '127.0.0.1/32 192.0.2.2/32', 'a host joins');
    delete $PVE::Cluster::MEMBERS->{'pve-2'};
    is($ranges->(), '127.0.0.1/32', 'a host leaves');
    my $stop_guest = $storage->guest($volume);
    my $path       = '/disks/' . $storage->disk_name($volume);
    $storage->api('PATCH', $path, json => { access => { ip_ranges => ['any'] } });
    is($ranges->(), '127.0.0.1/32', 'a disk in use that was opened to all');
    $stop_guest->();
    local $storage->{scfg}{'hedgerow-ip-ranges'} = '192.0.2.0/24';
    is($ranges->(), '192.0.2.0/24', 'configured ranges');
    ok(!$storage->io($volume, 'read 0 4k'), 'which keep this host out');
};

subtest "a host that holds a pair's address keeps its access after a failover" => sub {
    my $pair   = TestStorage->add('pair', portals => (split(/,/, $ENV{NODE_PORTALS}))[0]);
    my $volume = $pair->allocate(100);
    my $ranges = sub ($virtual) {
        my $ask = PVE::Storage::Custom::Hedgerow::Api->can('ask');
        local *PVE::Storage::Custom::Hedgerow::Api::ask = sub ($api, $method, $path, @options) {
            return $ask->($api, $method, $path, @options) if $path !~ m{/paths\z};
            my $portal = { address => "$virtual:3260", nodes => ['a', 'b'], state => 'active' };
            return { code => '', body => { paths => [$portal] } };
        };
        local *PVE::Storage::Custom::Hedgerow::Portals::portal_answers = sub (@) { 1 };
        $pair->call('activate_volume', $volume);
        return join(' ', sort $pair->disk($volume)->{access}{ip_ranges}->@*);
    };
    is($ranges->('127.0.0.50'), '127.0.0.1/32 127.0.0.50/32', 'another host has the address');

    # This host reaches 127.0.0.1 from that address, as it does a virtual address that it holds.
    local $pair->{scfg}{'hedgerow-portals'} = '127.0.0.1';
    local $PVE::Tools::ADDRESSES = '[{"addr_info": [{"local": "198.51.100.1"}]}, {}, '
        . '{"addr_info": [{"local": "192.0.2.1"}, {}, {"local": "127.0.0.1"}]}]';
    is($ranges->('127.0.0.1'), '127.0.0.1/32 192.0.2.1/32', 'this host has it');
};

subtest 'removing the storage removes its files, and keeps its disks' => sub {
    $storage->call('on_delete_hook');
    is_deeply([glob("$PRIVATE/settings.*")], [], 'files');
    like(error_of { $storage->call('activate_storage') }, qr/has no token/);
    my $again = TestStorage->add('again', namespace => $storage->{scfg}{'hedgerow-namespace'});
    is_deeply($again->volnames, ['vm-100-disk-0'], 'the namespace finds them again');
};

done_testing();
