package PVE::Storage::Custom::Hedgerow::Access;

# Limits disks to the addresses of the Proxmox cluster's hosts.
#
# Each host records its own addresses in pmxcfs, so a host that joins later needs no set-up.
# Initiator names cannot limit access, because Proxmox starts some programs without the host's name.
# CHAP cannot either, because its secret would be on QEMU's command line.

use v5.36;

use List::Util qw(uniq);

use PVE::Cluster ();
use PVE::INotify ();
use PVE::Tools   ();

use PVE::Storage::Custom::Hedgerow::Api   qw(route);
use PVE::Storage::Custom::Hedgerow::Login qw(target_bars);
use PVE::Storage::Custom::Hedgerow::Names qw(target_name);
use PVE::Storage::Custom::Hedgerow::Portals;

# The cluster's limit for a disk.
my $RANGES_MAX = 32;

# A host can overwrite another host's change. It then reads the records again, and repairs the list.
my $ATTEMPTS_MAX = 4;

# The initiator name of qemu-img dd, vma and pbs-restore.
my $QEMU_INITIATOR = 'iqn.2008-11.org.linux-kvm';

sub new ($class, $settings, $api) {
    return bless { settings => $settings, api => $api }, $class;
}

# The rules of a new disk. The list is never empty, which would admit no host.
sub initial_rules ($self) {
    my $settings = $self->{settings};
    my @ranges   = $settings->ip_ranges;
    if (!@ranges) {
        my @portals = -e $self->_own_file ? () : ($settings->portals, $settings->default_portals);
        my @sources = map { PVE::Storage::Custom::Hedgerow::Portals::sources_for($_) } @portals;
        @ranges = ($self->_recorded, @sources);
    }
    return { ip_ranges => [$self->_limited(@ranges)] };
}

# Lets this host reach the disk from these addresses, and all other hosts from their recorded ones.
sub grant ($self, $disk, @sources) {
    my ($api, $path) = ($self->{api}, route('disks', $disk->{name}));
    $self->_record(@sources) if !$self->{settings}->ip_ranges;
    for (1 .. $ATTEMPTS_MAX) {
        my @present = sort map { _plain($_) } $disk->{access}{ip_ranges}->@*;
        my @wanted  = $self->_wanted($disk, @present);
        return if "@present" eq "@wanted";
        my $change = { access => { ip_ranges => \@wanted } };
        my $answer = $api->ask('PATCH', $path, json => $change, if_match => $disk);
        $api->check($answer, 'changed');

        # All hosts send the same configured ranges, which the cluster may spell differently.
        return if $self->{settings}->ip_ranges && !$answer->{code};
        $disk = $api->call('GET', $path);
    }
    return $self->{settings}->fail("the IP ranges of $disk->{name} keep changing");
}

# The names of this host that the disk refuses, after a rollback or as a deleted disk's successor.
sub barred_names ($self, $disk, $portal) {
    my @own     = map { lc } $self->{settings}->initiator // (), $QEMU_INITIATOR;
    my %refused = map { lc($_) => 1 } $disk->{refused_clients}->@*;
    return grep { $refused{$_} } @own if %refused || !$disk->{tenant};

    # A tenant gets a warning instead of the names.
    return if !$disk->{warnings}->@*;
    return grep { target_bars($portal, target_name($disk->{name}), $_) } @own;
}

# Other hosts stay barred, since one that was cut off may still run the guest.
sub admit ($self, $disk, @names) {
    my $path   = route('disks', $disk->{name}, 'admit');
    my $answer = $self->{api}->ask('POST', $path, json => { clients => \@names });
    if ($answer->{code} eq 'forbidden') {
        $self->{settings}->fail("the disk bars this host, and the token may not admit it; "
                . "an operator must run: hedgerow disk admit $disk->{name} @names");
    }
    $self->{api}->check($answer, $answer->{is_repeat} ? qw(invalid not_found refused) : ());
    return;
}

# Removing an address ends its sessions, so a disk that is in use loses no recorded address.
sub _wanted ($self, $disk, @present) {
    my @ranges = $self->{settings}->ip_ranges;
    if (!@ranges) {
        my $is_in_use = ($disk->{clients} // [])->@* || ($disk->{attached_to} // [])->@*;

        # The cluster shows `any` for a disk that is open to all. That is no address to keep.
        @ranges = ($self->_recorded, $is_in_use ? grep { $_ ne 'any' } @present : ());
    }
    return $self->_limited(@ranges);
}

sub _limited ($self, @ranges) {
    @ranges = sort(uniq(map { _plain($_) } @ranges));
    $self->{settings}->fail('this host has no route to any node') if !@ranges;
    if (@ranges > $RANGES_MAX) {
        $self->{settings}->fail("a disk admits at most $RANGES_MAX addresses or ranges; "
                . 'set hedgerow-ip-ranges to the networks of the hosts');
    }
    return @ranges;
}

sub _own_file ($self) {
    my ($host) = PVE::INotify::nodename() =~ /\A([[:alnum:]-]+)\z/a
        or die "this host's name is not valid\n";
    return $self->{settings}->hosts_folder . "/$host";
}

sub _record ($self, @sources) {
    my $file = $self->_own_file;
    my $text = join('', map { "$_\n" } $self->_limited(@sources));
    return if -e $file && PVE::Tools::file_get_contents($file) eq $text;
    PVE::Tools::file_set_contents($file, $text, oct('600'));
    return;
}

# The addresses of the cluster's members. A host that is in no cluster has no list of members.
sub _recorded ($self) {
    my ($folder, $members) = ($self->{settings}->hosts_folder, PVE::Cluster::get_members());
    opendir(my $listing, $folder) or die "cannot read $folder: $!\n";
    my @hosts = map { /\A([[:alnum:]-]+)\z/a } readdir($listing);
    closedir($listing);
    @hosts = grep { $members->{$_} } @hosts if $members && %$members;
    return map { split(' ', PVE::Tools::file_get_contents("$folder/$_")) } @hosts;
}

sub _plain ($range) {
    return $range =~ /:/ ? $range =~ s{/128\z}{}r : $range =~ s{/32\z}{}r;
}

1;
