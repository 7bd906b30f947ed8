#!/bin/bash
# accounts.sh [KEY]: creates the administrator ann, who may use sudo. With the private SSH key KEY
# she can also log in from the other servers.
set -euo pipefail
useradd --create-home --shell /bin/bash --password '*' ann
install -m 440 /dev/stdin /etc/sudoers.d/ann <<< 'ann ALL=(ALL) NOPASSWD: ALL'
[ $# = 1 ] || exit 0

install -d -o ann -m 700 ~ann/.ssh
install -o ann -m 600 "$1" ~ann/.ssh/id_ed25519
install -o ann -m 600 "$1.pub" ~ann/.ssh/authorized_keys
install -o ann -m 600 /dev/stdin ~ann/.ssh/known_hosts <<< "* $(< "$1.pub")"
install -m 600 "$1" /run/ssh-host-key
mkdir -p /run/sshd
/usr/sbin/sshd -f /dev/null -h /run/ssh-host-key
