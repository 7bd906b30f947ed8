package PVE::Tools;

# A stand-in for Proxmox's functions that read and write a whole file, and run a command.

use v5.36;

use autodie;

# What `ip -json address show` prints, which is the only command that the tests reach.
our $ADDRESSES = '[]';

sub run_command ($command, %options) {
    die "there is no stand-in for @$command\n" if $command->[0] ne 'ip';
    $options{outfunc}->($ADDRESSES);
    return 0;
}

sub file_get_contents ($path) {
    open(my $file, '<', $path);
    my $text = do { local $/ = undef; readline($file) };
    close($file);
    return $text;
}

sub file_set_contents ($path, $text, $mode = oct('644')) {
    open(my $file, '>', $path);
    chmod($mode, $path);
    print {$file} $text;
    close($file);
    return;
}

1;
