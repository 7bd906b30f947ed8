package PVE::Storage::Custom::Hedgerow::Claims;

# Records which exports of snapshots this host has, and which of them its tasks still need.
#
# Proxmox activates a snapshot several times for a clone, and usually never deactivates it. So each
# export has a file, on which each activation holds a shared lock. The kernel releases the lock when
# the task ends, however it ends, and the file outlives a reboot. An export is removed only under
# the exclusive lock, and its file goes last.

use v5.36;

use Errno      qw(EEXIST EINTR EWOULDBLOCK);
use Fcntl      qw(LOCK_EX LOCK_NB LOCK_SH);
use File::Glob qw(bsd_glob);

our $FOLDER = '/var/lib/hedgerow-proxmox';

# By export: the locked files of this process, one for each activation.
my %held;

# Call it before the export is created. It waits for a removal that is under way.
sub take ($name) {
    push $held{$name}->@*, _lock($name, LOCK_SH);
    return;
}

sub release_one ($name) {
    pop(($held{$name} // [])->@*);
    return;
}

sub release_all ($name) {
    delete $held{$name};
    return;
}

# The exports that this host has recorded for a storage, untainted.
sub recorded ($namespace) {
    return map { m{/([a-z0-9-]+[.]\Q$namespace\E)\z} } bsd_glob("$FOLDER/*.$namespace");
}

# Calls $remove unless a task claims the export. Returns whether it has removed the export.
sub remove_unclaimed ($name, $remove) {
    my $lock = _lock($name, LOCK_EX | LOCK_NB) // return 0;
    return 0 if !$remove->();
    unlink("$FOLDER/$name") or die "cannot remove $FOLDER/$name: $!\n";
    return 1;
}

# Returns the locked file, or undef if the lock is taken and $mode does not wait.
sub _lock ($name, $mode) {
    my $path = "$FOLDER/$name";
    mkdir($FOLDER, oct('700')) or $! == EEXIST or die "cannot create $FOLDER: $!\n";
    open(my $file, '>>', $path) or die "cannot open $path: $!\n";
    while (!flock($file, $mode)) {
        return                        if $! == EWOULDBLOCK;
        die "cannot lock $path: $!\n" if $! != EINTR;
    }

    # The former holder of the lock may have removed the file.
    my $links = (stat($file))[3];
    return $file if $links;
    close($file);
    return _lock($name, $mode);
}

1;
