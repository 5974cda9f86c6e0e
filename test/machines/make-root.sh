#!/bin/sh
# make-root.sh DIRECTORY: installs a minimal Debian 12 with systemd, sshd, sudo and Node 26 there, unless it exists.
# Run it in a new mount namespace, so that an interruption leaves nothing mounted.
set -eu
umask 022
[ ! -d "$1" ] || exit 0
root=$1.part
rm -rf --one-file-system "$root"
debootstrap --variant=minbase --include=systemd-sysv,dbus,openssh-server,sudo,iproute2,curl bookworm "$root"
micromamba create --quiet --yes --always-copy --prefix "$root/opt/node" --channel conda-forge nodejs=26
ln -s /opt/node/bin/node /opt/node/bin/npm "$root/usr/local/bin"
cd "$root"
rm -rf var/cache/apt var/lib/apt/lists usr/share/doc usr/share/locale usr/share/man opt/node/include opt/node/lib/*.a
truncate --size 0 etc/machine-id etc/resolv.conf

# The operator has a strict umask, which sudo passes on.
chroot . useradd --create-home --shell /bin/bash --password '*' ops
echo 'umask 077' >home/ops/.bashrc
echo 'ops ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/ops
systemctl --root . enable systemd-networkd
# The kernel and its settings belong to the host.
systemctl --root . mask systemd-sysctl systemd-binfmt console-getty apt-daily.timer apt-daily-upgrade.timer
mv -T "$root" "$1"
