package TestStorage;

# A storage on the cluster that `cargo xtask e2e proxmox` has started, and helpers of the tests.
#
# Its methods call the plug-in as Proxmox does, which orders the first arguments differently from
# method to method. The tests run in taint mode, and the storage's options are tainted.

use v5.36;

use Exporter   qw(import);
use File::Temp qw(tempdir);
use IPC::Open3 qw(open3);
use List::Util qw(any);
use POSIX      ();

use PVE::Storage::Custom::HedgerowPlugin;

our @EXPORT_OK = qw(error_of run seconds_of wait_until $PLUGIN);
our $PLUGIN    = 'PVE::Storage::Custom::HedgerowPlugin';

# It only ends a hang.
my $WAIT_SECONDS = 60;

my @CONFIGURATION_FIRST = qw(
    clone_image qemu_blockdev_options rename_volume volume_export volume_import volume_resize
    volume_rollback_is_possible volume_size_info volume_snapshot volume_snapshot_delete
    volume_snapshot_info volume_snapshot_rollback
);

## no critic (RequireLocalizedPunctuationVars) - taint mode needs it for the whole process
($ENV{PATH}) = $ENV{PATH} =~ /(.*)/;
## use critic
delete @ENV{qw(BASH_ENV CDPATH ENV IFS)};

my $FOLDER = tempdir('storage-XXXXXX', DIR => '.', CLEANUP => 1);
$PVE::Storage::Custom::Hedgerow::Settings::PRIVATE_FOLDER = "$FOLDER/private";
$PVE::Storage::Custom::Hedgerow::Settings::INITIATOR_FILE = "$FOLDER/initiator";
$PVE::Storage::Custom::Hedgerow::Claims::FOLDER           = "$FOLDER/claims";
PVE::Tools::file_set_contents("$FOLDER/initiator", "InitiatorName=iqn.2026-01.test:pve-1\n");

# The storages of storage.cfg, by their IDs.
our %CONFIGURED;

sub PVE::Storage::config () {
    return { ids => \%CONFIGURED };
}

# As `pvesm add`. Options are named without their prefix.
sub add ($class, $id, %options) {
    my $token = delete($options{password}) // $ENV{HEDGEROW_TOKEN};
    %options = (api => $ENV{HEDGEROW_API}, 'ca-file' => $ENV{HEDGEROW_CA_FILE}, %options);
    my %scfg = map { ("hedgerow-$_" => $options{$_}) } keys %options;
    $PLUGIN->on_add_hook($id, \%scfg, password => $token);
    return bless { id => $id, scfg => \%scfg }, $class;
}

sub call ($self, $method, @arguments) {
    my @storage = $self->@{qw(id scfg)};
    @storage = reverse(@storage) if any { $_ eq $method } @CONFIGURATION_FIRST;
    return $PLUGIN->$method(@storage, @arguments);
}

sub allocate ($self, $vmid, $name = undef, $size_kib = 8192) {
    return $self->call('alloc_image', $vmid, 'raw', $name, $size_kib);
}

sub path ($self, $volname, $snapname = undef) {
    return $PLUGIN->path($self->{scfg}, $volname, $self->{id}, $snapname);
}

sub volnames ($self, @filter) {
    return [sort map { $_->{volid} =~ s/.*://r } $self->call('list_images', @filter)->@*];
}

# Activates the volume, runs the commands of qemu-io on it, and returns whether they succeeded.
sub io ($self, $volume, @commands) {
    my ($volname, $snapname) = split(/@/, $volume);
    $self->call('activate_volume', $volname, $snapname);
    my @options = ($snapname ? '-r' : (), map { ('-c', $_) } @commands);
    return run('qemu-io', '-f', 'raw', @options, scalar($self->path($volname, $snapname)));
}

# Starts a qemu-io that has written to the volume, and returns a function that kills it.
sub guest ($self, $volname) {
    $self->call('activate_volume', $volname);
    my $path = $self->path($volname);
    my $pid  = open3(my $input, my $output, undef, 'qemu-io', '-f', 'raw', $path);
    print {$input} "write -P 9 0 4k\n";
    readline($output) =~ /wrote/ or die "qemu-io cannot write to $path\n";
    wait_until(sub { $self->disk($volname)->{clients}->@* });
    return sub { kill('KILL', $pid); waitpid($pid, 0); close($input); close($output) };
}

# Starts a task that has activated the snapshot, and returns a function that kills it.
sub task ($self, $volname, $snapname) {
    pipe(my $reader, my $writer) or die "cannot make a pipe: $!\n";
    my $pid = fork() // die "cannot fork: $!\n";
    if (!$pid) {
        syswrite($writer, error_of(sub { $self->call('activate_volume', $volname, $snapname) }));
        close($writer);
        sleep($WAIT_SECONDS);
        POSIX::_exit(0);
    }
    close($writer);
    my $error = readline($reader);
    die "the task has failed: $error\n" if $error ne 'no error';
    return sub { kill('KILL', $pid); waitpid($pid, 0) };
}

# As Proxmox frees a volume.
sub free ($self, $volname) {
    my $free = sub { $self->call('free_image', $volname) };
    return $PLUGIN->cluster_lock_storage($self->{id}, 1, undef, $free);
}

# A request of an operator, outside Proxmox.
sub api ($self, @request) {
    my $settings =
        PVE::Storage::Custom::Hedgerow::Settings->new($self->@{qw(id scfg)}, $ENV{HEDGEROW_TOKEN});
    return PVE::Storage::Custom::Hedgerow::Api->new($settings, $WAIT_SECONDS)->call(@request);
}

sub disk_name ($self, $name) {
    return "$name.$self->{scfg}{'hedgerow-namespace'}";
}

sub disk ($self, $name) {
    return $self->api('GET', '/disks/' . $self->disk_name($name));
}

sub disk_count ($self) {
    return $self->api('GET', '/disks', query => { search => $self->disk_name('') })->{total};
}

sub run (@command) {
    my $pid  = open3(my $input, my $output, undef, @command);
    my @text = readline($output);
    waitpid($pid, 0);
    print map { "# $_" } @text;
    return $? == 0;
}

sub error_of : prototype(&) ($work) {
    return eval { $work->(); 1 } ? 'no error' : $@;
}

sub seconds_of : prototype(&) ($work) {
    my $start = PVE::Storage::Custom::Hedgerow::Api::now();
    $work->();
    return PVE::Storage::Custom::Hedgerow::Api::now() - $start;
}

sub wait_until ($holds) {
    my $deadline = time() + $WAIT_SECONDS;
    while (!$holds->()) {
        die "the condition does not hold after $WAIT_SECONDS s\n" if time() > $deadline;
        Time::HiRes::sleep(0.1);
    }
    return;
}

1;
