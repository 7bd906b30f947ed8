#!/bin/bash
# host.sh GUEST LAB NAME: process 1 of a libvirt host, in new namespaces. It ends with its input.
# Its root is a throwaway overlay on GUEST/root, without the machine's devices and control groups.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
guest=$1 lab=$2 name=$3

mkdir -p "$lab/$name"/{layers,log} "$lab/home"
mount -t tmpfs layers "$lab/$name/layers"
cd "$lab/$name/layers"
mkdir lower upper work root
mount --bind "$guest/root" lower
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work root root
cd root
mkdir -p job machine var/log/libvirt etc/libvirt
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sys sys
mount --bind -o ro "$lab/payload" job
mount --bind "$lab/$name/log" var/log/libvirt
# The hosts share root's home, which stands for the operator's copying of files.
mount --bind "$lab/home" root
cp "$guest"/{vmlinuz,initrd.img} boot
pivot_root . machine
hash -r
umount --lazy /machine

hostname "$name"
ip link set lo up
cat > /etc/libvirt/qemu.conf <<CONF
cgroup_controllers = []
namespaces = []
security_driver = "none"
CONF
cat > /etc/libvirt/libvirtd.conf <<CONF
# libvirt refuses to migrate between hosts with one UUID.
host_uuid = "$(< /proc/sys/kernel/random/uuid)"
listen_tls = 0
listen_tcp = 1
auth_tcp = "none"
auth_unix_rw = "none"
log_outputs = "3:file:/var/log/libvirt/libvirtd.log"
CONF
echo "host: ready"
read -r _
