package PVE::Storage::Custom::Hedgerow::Settings;

# A storage's section of storage.cfg, and its files in /etc/pve/priv.
#
# Every value is validated and untainted here. No message contains the token.

use v5.36;

use Errno      qw(EEXIST);
use File::Path qw(remove_tree);
use Socket     qw(AF_INET AF_INET6 inet_pton);

use PVE::Tools ();

# Only root reads this folder, and pmxcfs gives every host the same contents.
our $PRIVATE_FOLDER = '/etc/pve/priv/storage';
our $INITIATOR_FILE = '/etc/iscsi/initiatorname.iscsi';

my $API_PORT   = 7480;
my $ISCSI_PORT = 3260;
my $PORT_MAX   = 65_535;
my $HOST       = qr/ \[ [[:xdigit:]:.]+ \] | [[:alnum:]] [[:alnum:].-]* /xa;

# $token replaces the stored token, so that it can be tried before it is stored.
sub new ($class, $storeid, $scfg, $token = undef) {
    my ($id) = $storeid =~ /\A([[:alpha:]][\w.-]*)\z/a or die "'$storeid' is not a storage ID\n";
    return bless { id => $id, scfg => $scfg, token => $token }, $class;
}

sub fail ($self, $message) {
    die "storage '$self->{id}': $message\n";
}

# Dies on the first invalid option.
sub validate ($self) {
    my @values = map { $self->$_ } qw(urls token ca_file namespace portals ip_ranges);
    return;
}

# Identifies what is cached about the storage. It changes with any option that the caches depend on.
sub cache_key ($self) {
    my @options = map { $self->{scfg}{"hedgerow-$_"} // '' } qw(api class namespace portals);
    return join("\n", $self->{id}, @options);
}

sub urls ($self) {
    my @urls = map { $self->_url($_) } $self->_list('hedgerow-api');
    return @urls ? @urls : $self->fail('hedgerow-api names no node');
}

sub _url ($self, $text) {
    my ($scheme, $host, $port) = $text =~ m{\A (?:(https?)://)? ($HOST) (?::([0-9]+))? /? \z}x;
    if (!$host || !_is_port($port)) {
        $self->fail("hedgerow-api: '$text' is not like node-1 or https://node-1:$API_PORT");
    }
    return ($scheme // 'https') . "://$host:" . ($port // $API_PORT);
}

# The portals that the administrator has chosen, as HOST:PORT.
sub portals ($self) {
    return map { $self->portal($_) } $self->_list('hedgerow-portals');
}

sub portal ($self, $text) {
    my ($host, $port) = $text =~ /\A ($HOST) (?::([0-9]+))? \z/x;
    $self->fail("the portal '$text' is not HOST or HOST:PORT") if !$host || !_is_port($port);
    return "$host:" . ($port // $ISCSI_PORT);
}

# The portals that the API's nodes have by default.
sub default_portals ($self) {
    return map { $self->portal(m{//($HOST)}) } $self->urls;
}

sub ip_ranges ($self) {
    my @ranges = $self->_list('hedgerow-ip-ranges');
    for my $range (@ranges) {
        my ($address, $bits) = $range =~ m{\A ([[:xdigit:]:.]+) (?:/([0-9]+))? \z}x;
        my $packed = $address && inet_pton($address =~ /:/ ? AF_INET6 : AF_INET, $address);
        next if $packed && ($bits // 0) <= 8 * length($packed);
        $self->fail("hedgerow-ip-ranges: '$range' is not like 10.0.0.11 or 10.0.0.0/24");
    }
    return @ranges;
}

sub service_class ($self) {
    return $self->{scfg}{'hedgerow-class'};
}

# The length leaves room in a disk's name for the longest name of a state volume.
sub namespace ($self) {
    my $text = $self->{scfg}{'hedgerow-namespace'} // $self->fail('hedgerow-namespace is not set');
    my ($namespace) = $text =~ /\A([a-z0-9][a-z0-9-]{0,23})\z/
        or $self->fail("hedgerow-namespace: '$text' is not 1 to 24 of a-z, 0-9 and -");
    return $namespace;
}

sub ca_file ($self) {
    my $text = $self->{scfg}{'hedgerow-ca-file'} // return;
    my ($file) = $text =~ m{\A(/[^\0\n]+)\z}
        or $self->fail("hedgerow-ca-file: '$text' is not an absolute path");
    $self->fail("hedgerow-ca-file: cannot read $file") if !-f $file || !-r _;
    if (PVE::Tools::file_get_contents($file) !~ /-----BEGIN CERTIFICATE-----/) {
        $self->fail("hedgerow-ca-file: $file has no certificate in PEM form");
    }
    return $file;
}

sub token ($self) {
    my $file = $self->_token_file;
    if (!defined($self->{token})) {
        $self->fail("it has no token: give --password, or write it to $file") if !-e $file;
        $self->{token} = PVE::Tools::file_get_contents($file);
    }

    # An editor may have added a byte order mark, which is bytes in a file and may be decoded here.
    my ($token) = $self->{token} =~ /\A(?:\xEF\xBB\xBF|\x{FEFF})?\s*([!-~]+)\s*\z/a
        or $self->fail('the token is empty, or has characters that no token has');
    return $token;
}

sub store_token ($self) {
    _make_folder($PRIVATE_FOLDER);
    PVE::Tools::file_set_contents($self->_token_file, $self->token . "\n", oct('600'));
    return;
}

# The folder in which each host records its addresses. It is created if it is missing.
sub hosts_folder ($self) {
    _make_folder($_) for $PRIVATE_FOLDER, $self->_hosts_folder;
    return $self->_hosts_folder;
}

sub remove_files ($self) {
    unlink($self->_token_file);
    remove_tree($self->_hosts_folder, { safe => 1 });
    return;
}

# This host's iSCSI name, or undef without open-iscsi.
sub initiator ($self) {
    return if !-r $INITIATOR_FILE;
    my ($name) =
        PVE::Tools::file_get_contents($INITIATOR_FILE) =~ /^\s*InitiatorName\s*=\s*([\w.:-]+)/ma;
    return $name;
}

sub _token_file ($self) {
    return "$PRIVATE_FOLDER/$self->{id}.pw";
}

sub _hosts_folder ($self) {
    return "$PRIVATE_FOLDER/$self->{id}.hosts";
}

sub _list ($self, $option) {
    return grep { length } split(/[\s,;]+/, $self->{scfg}{$option} // '');
}

sub _is_port ($port) {
    return !defined($port) || ($port > 0 && $port <= $PORT_MAX);
}

sub _make_folder ($folder) {
    -d $folder or mkdir($folder, oct('700')) or $! == EEXIST or die "cannot create $folder: $!\n";
    return;
}

1;
