#!/bin/sh
# make-engine.sh DIRECTORY: creates the kernel and the disk of a Debian 13 with Docker there, unless they exist.
# Run it in a new mount namespace, so that an interruption leaves nothing mounted.
set -eu
umask 022
[ ! -d "$1" ] || exit 0
rm -rf --one-file-system "$1.part"
mkdir "$1.part"
cd "$1.part"
debootstrap --variant=minbase \
  --include=systemd-sysv,dbus,curl,kmod,tiny-initramfs,docker.io,docker-cli,docker-compose trixie root
# Unpacking the kernel, instead of installing it, keeps its scripts from examining this host.
kernel=$(apt-cache depends linux-image-cloud-amd64 | sed -n 's/.*Depends: //p')
apt-get download "$kernel"
dpkg-deb --fsys-tarfile ./*.deb | tar -x --keep-directory-symlink -C root
chroot root depmod "${kernel#linux-image-}"
chroot root mktirfs -o /initrd -m no -M no --include-modules=virtio_pci,virtio_blk "${kernel#linux-image-}"
mv root/initrd initrd
mv root/boot/vmlinuz-* kernel

cat >root/etc/systemd/system/test-shell.service <<'END'
[Unit]
After=docker.service
[Service]
User=root
WorkingDirectory=~
ExecStart=sh -c 'exec <>/dev/ttyS0 >&0 2>&0; stty raw -echo; echo "[exit 0]"; cat | sh'
[Install]
WantedBy=multi-user.target
END
systemctl --root root enable test-shell
systemctl --root root mask getty.target timers.target ldconfig
echo '127.0.0.1 localhost' >root/etc/hosts
truncate --size 0 root/etc/resolv.conf
rm -rf root/var/cache/apt root/usr/share/doc root/usr/share/locale
mkfs.ext4 -q -d root disk 8G
rm -rf --one-file-system root ./*.deb
mv -T "$1.part" "$1"
