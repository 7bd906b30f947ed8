package PVE::Storage::Custom::Hedgerow::Device;

# A disk as a block device of this host, through open-iscsi. Containers and swtpm need one.
#
# The state is read from sysfs and procfs alone: opening a device blocks while its node is down.

use v5.36;

use File::Basename qw(basename);
use File::Glob     qw(bsd_glob);
use List::Util     qw(any first);
use Time::HiRes    ();

use PVE::Tools ();

use PVE::Storage::Custom::Hedgerow::Api   qw(now);
use PVE::Storage::Custom::Hedgerow::Names qw(target_name);
use PVE::Storage::Custom::Hedgerow::Release;

my $ISCSIADM        = '/usr/sbin/iscsiadm';
my $ISCSIADM_LEGACY = '/sbin/iscsiadm';
my $COMMAND_SECONDS = 40;

# For a device to appear after a login, or to show its new size.
my $SETTLE_SECONDS = 30;

# For a lazy unmount to finish, or swtpm to exit.
my $RELEASE_SECONDS = 10;
my $POLL_SECONDS    = 0.1;
my $SECTOR_BYTES    = 512;

# Exit codes of iscsiadm.
my $SESSION_EXISTS = 15;
my $NO_OBJECTS     = 21;

my %RECORD = (
    # Proxmox decides which host uses a volume, so no host logs in at boot.
    'node.startup' => 'manual',

    # The kernel holds I/O for a day while the node is away. An error would make ext4 read-only.
    'node.session.timeo.replacement_timeout' => 86_400,

    # iscsid.conf may have the CHAP account of another storage system.
    'node.session.auth.authmethod' => 'None',
);

sub new ($class, $disk_name) {
    return bless { target => target_name($disk_name) }, $class;
}

sub is_connected ($self) {
    return defined($self->_session);
}

# Returns the path of the device. $choose_portal is called only if a login is needed.
sub connect_to ($self, $choose_portal) {
    my $session = $self->_session;

    # A session that was left behind at a node which is now down would block its next user.
    if ($session && _read("$session/state") ne 'LOGGED_IN' && !$self->is_in_use) {
        $self->disconnect;
    }
    $self->_log_in($choose_portal->()) if !$self->is_connected;
    _wait($SETTLE_SECONDS, sub { $self->_size_bytes && -b "/dev/${\ $self->_name}" })
        or die "no block device appeared for $self->{target}\n";
    my $name = $self->_name;
    if (my ($holder) = bsd_glob("/sys/block/$name/holders/*")) {
        die "/dev/$name is held by ${\ basename($holder)}; "
            . "exclude $self->{target} from multipath and LVM on this host\n";
    }
    return "/dev/$name";
}

# Does nothing if the disk is not connected, and dies if its device stays in use.
sub disconnect ($self) {
    return if !$self->is_connected;
    PVE::Storage::Custom::Hedgerow::Release::wait_for($RELEASE_SECONDS, sub { !$self->is_in_use })
        or die '/dev/' . $self->_name . " ($self->{target}) is still mounted or open\n";
    $self->_iscsiadm(['--logout'],       $NO_OBJECTS);
    $self->_iscsiadm(['--op', 'delete'], $NO_OBJECTS);
    return;
}

# Returns once the device, if there is one, has grown to $size_bytes.
sub grow ($self, $size_bytes) {
    my $name     = $self->_name // return;
    my $is_grown = sub {
        my $rescan = "/sys/block/$name/device/rescan";
        open(my $file, '>', $rescan) or die "$rescan: $!\n";
        print {$file} "1\n";
        close($file) or die "$rescan: $!\n";
        return $self->_size_bytes >= $size_bytes;
    };
    _wait($SETTLE_SECONDS, $is_grown) or die "/dev/$name does not show its new size\n";
    return;
}

sub _log_in ($self, $portal) {
    # A record that has outlived a reboot may name another portal.
    $self->_iscsiadm(['--op', 'delete'], $NO_OBJECTS);
    $self->_iscsiadm(['--portal', $portal, '--op', 'new']);
    my @values = map { ('--name', $_, '--value', $RECORD{$_}) } sort keys %RECORD;
    $self->_iscsiadm(['--op', 'update', @values]);
    $self->_iscsiadm(['--login'], $SESSION_EXISTS);
    return;
}

sub _iscsiadm ($self, $arguments, @tolerated) {
    my $program = (first { -x } $ISCSIADM, $ISCSIADM_LEGACY)
        // die "containers and TPM state need the package open-iscsi on this host\n";
    my @output;
    my $code = PVE::Tools::run_command(
        [$program, '--mode', 'node', '--targetname', $self->{target}, @$arguments],
        timeout => $COMMAND_SECONDS,
        noerr   => 1,
        outfunc => sub (@) { },
        errfunc => sub ($line, @) { push @output, $line },
    );
    return if any { $_ == $code } 0, @tolerated;
    die "iscsiadm @$arguments failed for $self->{target} with code $code: @output\n";
}

sub _session ($self) {
    return first { _read("$_/targetname") eq $self->{target} }
        map { m{\A(/sys/class/iscsi_session/session[0-9]+)\z} }
        bsd_glob('/sys/class/iscsi_session/session*');
}

# Such as sdb, or undef.
sub _name ($self) {
    my $session = $self->_session // return;
    my ($name) = map { m{/(sd[a-z]+)\z} } bsd_glob("$session/device/target*/*:0/block/*");
    return $name;
}

sub _size_bytes ($self) {
    my $name = $self->_name // return 0;
    return (_read("/sys/block/$name/size") || 0) * $SECTOR_BYTES;
}

# A mounted file system has a folder in /sys/fs, whichever mount namespace it is in.
sub is_in_use ($self) {
    my $name = $self->_name // return 0;
    return 1 if any { -e } bsd_glob("/sys/fs/*/$name"), bsd_glob("/sys/block/$name/holders/*");
    return any { (readlink($_) // '') eq "/dev/$name" } bsd_glob('/proc/[0-9]*/fd/*');
}

# The first line of a file, or nothing if its session has just ended.
sub _read ($path) {
    open(my $file, '<', $path) or return '';
    my $line = readline($file) // '';
    close($file);
    return $line =~ s/\n\z//r;
}

sub _wait ($seconds, $holds) {
    my $deadline = now() + $seconds;
    while (!$holds->()) {
        return 0 if now() >= $deadline;
        Time::HiRes::sleep($POLL_SECONDS);
    }
    return 1;
}

1;
