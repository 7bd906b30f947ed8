package PVE::INotify;

# A stand-in for the name of the Proxmox host.

use v5.36;

our $NAME = 'pve-1';

sub nodename () {
    return $NAME;
}

1;
