package PVE::Storage::Custom::Hedgerow::Release;

# Waits for a disk or a device that is still in use, but never under Proxmox's lock of the storage.
#
# Other tasks, on all hosts, wait only 10 s for that lock. So a change that meets a disk in use
# fails at once, which frees the lock, and is then repeated as a whole.

use v5.36;

use Time::HiRes ();

use PVE::Storage::Custom::Hedgerow::Api qw(now);

# A node releases a disk 2 s after a logout, and a dead node's lease ends after 5 s. The sessions of
# a host that has lost power time out after 30 s.
our $SECONDS = 45;

my $POLL_SECONDS = 0.3;

# A task that waits for the lock tries once a second.
my $UNLOCKED_SECONDS = 2;

# Under the lock it has the key `attempt`: { met_use }.
my %locked;

# Calls $is_released until it returns true, for up to $seconds. Returns its last result.
sub wait_for ($seconds, $is_released) {
    my $deadline = now() + $seconds;
    while (!$is_released->()) {
        $locked{attempt}{met_use} = 1 if %locked;
        return 0                      if %locked || now() >= $deadline;
        Time::HiRes::sleep($POLL_SECONDS);
    }
    return 1;
}

# Returns the result of $change, which takes the lock. It is repeated while it fails after a
# wait_for() that was cut short.
sub repeat_locked ($change) {
    my ($deadline, $result) = (now() + $SECONDS);
    while (1) {
        local $locked{attempt} = {};
        last   if eval { $result = $change->(); 1 };
        die $@ if !$locked{attempt}{met_use} || now() >= $deadline;
        Time::HiRes::sleep($UNLOCKED_SECONDS);
    }
    return $result;
}

1;
