package PVE::Storage::Custom::Hedgerow::Portals;

# Chooses the iSCSI portal through which this host reaches a guest's disks.
#
# The choice is the first portal that answers a login: of hedgerow-portals if that is set, and
# otherwise a pair's address, then a node on this host, then a node that the guest's ID picks.
# So all disks of a guest depend on one node, and hosts without a node of their own agree on it.

use v5.36;

use Digest::SHA qw(sha256);
use IO::Socket::IP;
use JSON       ();
use List::Util qw(any first);

use PVE::Tools ();

use PVE::Storage::Custom::Hedgerow::Api   qw(now route);
use PVE::Storage::Custom::Hedgerow::Login qw(portal_answers);

# Proxmox asks for the path of every volume in a loop, and compares paths with each other.
my $CACHE_SECONDS = 10;

# By storage: { expires, portals }, and by address: { expires, answers }.
my (%known, %probed);

sub new ($class, $settings, $api) {
    return bless { settings => $settings, api => $api }, $class;
}

# Reads the portals of a disk that exists, and forgets earlier probes.
sub refresh ($self, $disk_name) {
    my $paths = $self->{api}->call('GET', route('disks', $disk_name, 'paths'))->{paths};
    $self->_remember($paths);
    %probed = ();
    return;
}

# The addresses from which this host reaches the disk's portals, now or after a failover. While a
# host holds a pair's address, it connects to the pair from that address.
sub sources ($self, $disk_name) {
    my @pairs   = grep { $_->{is_pair} } $self->_portals($disk_name);
    my @virtual = map  { _plain($_->peerhost) } map { _route($_->{address}) } @pairs;
    return (@virtual, map { sources_for($_) } $self->_ranked($disk_name, 0));
}

# Returns a portal that answers, or dies.
sub working ($self, $disk_name, $vmid) {
    my @ranked = $self->_ranked($disk_name, $vmid);
    return (first { _answers($_) } @ranked)
        // $self->{settings}->fail('no iSCSI portal answers; tried ' . join(', ', @ranked));
}

# Returns a portal even during an outage, when Proxmox still needs a volume's path and owner.
sub best ($self, $disk_name, $vmid) {
    my @ranked = $self->_ranked($disk_name, $vmid);
    return (first { _answers($_) } @ranked) // $ranked[0];
}

# Returns once the nodes with hosts of the disk know its new size. A login makes a node read the
# list of disks, which it otherwise does once a second.
sub announce ($self, $disk_name) {
    my $paths = $self->{api}->call('GET', route('disks', $disk_name, 'paths'))->{paths};
    for my $path (grep { $_->{state} ne 'unavailable' } @$paths) {
        portal_answers($self->{settings}->portal($path->{address}))
            if $path->{attached} || $path->{clients}->@*;
    }
    return;
}

# The addresses from which this host reaches a portal. If the portal's address is this host's, it
# may move to another host, and the source is then another address of the same interface.
sub sources_for ($portal) {
    my $route  = _route($portal) // return;
    my $source = _plain($route->sockhost);
    return ($source, $route->sockhost eq $route->peerhost ? _addresses_beside($source) : ());
}

sub _addresses_beside ($own) {
    my @command = ('ip', '-json', $own =~ /:/ ? '-6' : '-4', qw(address show scope global));
    my $text    = '';
    PVE::Tools::run_command(\@command, outfunc => sub ($line, @) { $text .= $line });
    for my $interface (JSON->new->decode($text)->@*) {
        my @entries   = ($interface->{addr_info} // [])->@*;
        my @addresses = map { ($_->{local} // '') =~ /\A([[:xdigit:]:.]+)\z/ } @entries;
        return @addresses if any { $_ eq $own } @addresses;
    }
    return;
}

# A socket with both ends of the route to a portal, or nothing without a route. It sends no packet.
sub _route ($portal) {
    return IO::Socket::IP->new(PeerAddr => $portal, Proto => 'udp') // ();
}

sub _plain ($address) {
    return $address =~ s/%.*//r;
}

sub _ranked ($self, $disk_name, $vmid) {
    my @configured = $self->{settings}->portals;
    return @configured if @configured;
    my @portals = $self->_portals($disk_name);
    return $self->{settings}->default_portals if !@portals;
    my %rank = map {
        $_->{address} => pack('CCC', $_->@{qw(is_up is_pair is_local)})
            . sha256("$vmid $_->{address}")
    } @portals;
    my @ranked = reverse sort { $rank{$a} cmp $rank{$b} } keys %rank;
    return @ranked;
}

# All disks of a storage have the same portals. Proxmox asks for the path of a cloud-init volume
# before it allocates the volume, so any other disk's portals will do.
sub _portals ($self, $disk_name) {
    my ($api, $key) = ($self->{api}, $self->{settings}->cache_key);
    return $known{$key}{portals}->@* if $known{$key} && now() < $known{$key}{expires};

    my $answer = $api->ask('GET', route('disks', $disk_name, 'paths'), once => 1);
    if ($answer->{code} eq 'not_found') {
        my $query = { search => '.' . $self->{settings}->namespace, limit => 1 };
        my $page  = $api->ask('GET', '/disks', query => $query, once => 1)->{body};
        my $other = $page && $page->{items}[0];
        return if !$other;
        $answer = $api->ask('GET', route('disks', $other->{name}, 'paths'), once => 1);
    }
    $self->_remember($answer->{body}{paths}) if !$answer->{code};
    $known{$key}{expires} = now() + $CACHE_SECONDS;
    return ($known{$key}{portals} //= [])->@*;
}

sub _remember ($self, $paths) {
    my @portals = map { $self->_describe($_) } @$paths;
    $known{ $self->{settings}->cache_key } =
        { expires => now() + $CACHE_SECONDS, portals => \@portals };
    return;
}

sub _describe ($self, $path) {
    my $address = $self->{settings}->portal($path->{address});
    my $route   = _route($address);
    return {
        address  => $address,
        is_up    => $path->{state} ne 'unavailable'                ? 1 : 0,
        is_pair  => $path->{nodes}->@* > 1                         ? 1 : 0,
        is_local => $route && $route->sockhost eq $route->peerhost ? 1 : 0,
    };
}

sub _answers ($portal) {
    if (!$probed{$portal} || now() >= $probed{$portal}{expires}) {
        my $answers = portal_answers($portal);
        $probed{$portal} = { answers => $answers, expires => now() + $CACHE_SECONDS };
    }
    return $probed{$portal}{answers};
}

1;
