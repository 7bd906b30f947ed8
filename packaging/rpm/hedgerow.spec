# `cargo xtask release` defines the macros hedgerow_*, and gives this the files of the Debian package.

%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global _binary_payload w6.gzdio
%global _build_id_links none
# The programs are stripped and the manual pages compressed already.
%global __os_install_post %{nil}
%global debug_package %{nil}
# The drivers and examples below /usr/share are for other machines.
%global __requires_exclude_from ^/usr/share/
%global __provides_exclude_from ^/usr/share/

Name: hedgerow
Version: %{hedgerow_version}
Release: 1
Summary: Storage cluster for virtual disks, file shares and buckets
License: Apache-2.0
Requires(post): systemd
Requires(preun): systemd
Requires(postun): systemd
Recommends: smartmontools

%description
Hedgerow turns a few Linux servers into replicated storage, served over iSCSI,
NVMe/TCP, NBD, NFS, S3 and Swift. This package has the node and its command
line, the simulator, and the volume drivers for Docker and Kubernetes.

%install
mkdir -p "%{buildroot}"
cp -al "%{hedgerow_files}/usr" "%{buildroot}"
mv "%{buildroot}/usr/share/zsh/vendor-completions" "%{buildroot}/usr/share/zsh/site-functions"

# Starts and restarts nothing: a new node has no configuration yet, and the nodes of a cluster are
# upgraded one at a time.
%post
systemd-sysusers hedgerow.conf
systemd-tmpfiles --create hedgerow.conf
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now %{hedgerow_units}
fi

# The data, the keys and their owner stay: they may be the last copy.
%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi

%files
/usr/bin/hedgerow*
/usr/lib/hedgerow
/usr/lib/systemd/system/hedgerow*
/usr/lib/systemd/system-generators/hedgerow-generator
/usr/lib/sysusers.d/hedgerow.conf
/usr/lib/tmpfiles.d/hedgerow.conf
/usr/share/bash-completion/completions/hedgerow
/usr/share/doc/hedgerow
/usr/share/fish/vendor_completions.d/hedgerow.fish
/usr/share/hedgerow
/usr/share/man/man1/hedgerow*
/usr/share/zsh/site-functions/_hedgerow
