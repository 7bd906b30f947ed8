package PVE::Storage::Custom::Hedgerow::Space;

# A storage's space, in bytes of one copy, as pvestatd asks for it every 10 s.
#
# pvestatd asks all storages in turn and has no time-out of its own, so the limit here is short.

use v5.36;

use List::Util qw(max);

use PVE::Storage::Custom::Hedgerow::Api qw(now number route);

# A node takes up to 3 s for the status just after another node has gone silent.
my $STATUS_SECONDS = 5;

# After a time-out the storage is reported as inactive for this long, without another wait.
my $BACKOFF_SECONDS = 15;
my $DEFAULT_COPIES  = 3;

# By storage: { until, answer }.
my %timed_out;

# Returns the total, available and used bytes, or dies.
sub report ($settings) {
    my $api = PVE::Storage::Custom::Hedgerow::Api->new($settings, $STATUS_SECONDS);
    my $key = $settings->cache_key;
    $api->check($timed_out{$key}{answer}) if $timed_out{$key} && now() < $timed_out{$key}{until};
    my $get = sub (@segments) {
        my $answer = $api->ask('GET', route(@segments), once => 1);
        if ($answer->{code} eq 'unreachable' && $api->seconds_left <= 0) {
            $timed_out{$key} = { until => now() + $BACKOFF_SECONDS, answer => $answer };
        }
        $api->check($answer);
        return $answer->{body};
    };
    my $tenant = $get->('whoami')->{tenant};
    return _of_tenant($get->('tenants', $tenant)) if defined($tenant);

    # A deleted class stops allocations, but existing volumes go on working.
    my $class  = $settings->service_class;
    my $found  = defined($class) && $api->ask('GET', route('classes', $class), once => 1)->{body};
    my $copies = $found ? number($found->{policy}{replication_factor}) : $DEFAULT_COPIES;
    my $status = $get->('status');

    # Both figures leave out the pools of a node that is down, so the configured capacity would make
    # a full cluster look emptier just then. This total gives the percentage of `hedgerow status`.
    my ($available, $used) =
        map { int(number($_) / $copies) } $status->@{qw(available_bytes used_bytes)};
    return ($available + $used, $available, $used);
}

# A tenant cannot read the cluster's capacity, so without a quota it has no total.
sub _of_tenant ($tenant) {
    my ($quota, $used) = map { number($tenant->{$_}) } qw(quota_bytes provisioned_bytes);
    return ($quota, max(0, $quota - $used), $used);
}

1;
