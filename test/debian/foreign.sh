#!/bin/sh
# foreign.sh ROOT makes the result of debootstrap --foreign bootable, without running any of its programs. Configuring
# the packages in the emulator would take longer than the tests, so this unpacks them and does the little that a boot
# needs. The system has no PAM and no working dpkg.
set -eu
root=$(realpath "$1")

for deb in "$root"/var/cache/apt/archives/*.deb; do
	dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$root"
done
rm -r "$root/debootstrap"
rm -r "$root/etc/init.d" # for these scripts, systemctl would run the system's update-rc.d
rm -df "$root/proc" && mkdir "$root/proc" # in a container, debootstrap makes it a link

# What the packages base-files and mawk would do.
mkdir -p "$root/usr/local/bin" "$root/opt" "$root/var/backups"
rm -r "$root/var/run" && ln -s /run "$root/var/run"
ln -s mawk "$root/usr/bin/awk"

cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
systemd-sysusers --root="$root"
systemd-machine-id-setup --root="$root"

ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
echo 'Subsystem sftp internal-sftp' >"$root/etc/ssh/sshd_config"
systemctl --root="$root" enable ssh

# The initial RAM disk only loads the drivers of the root file system.
version=$(ls "$root/usr/lib/modules")
depmod -b "$root" "$version"
initrd=$root/initrd
mkdir -p "$initrd/dev" "$initrd/root"
cp "$root/usr/bin/busybox" "$initrd"
{
	echo '#!/busybox sh'
	modprobe -d "$root" -S "$version" --show-depends -a virtio_pci virtio_blk crc32c_generic ext4 |
		awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
		xz -dcf "$module" >"$initrd/${module##*/}.ko"
		echo "/busybox insmod /${module##*/}.ko"
	done
	echo '/busybox mount -t devtmpfs dev /dev && /busybox mount -t ext4 /dev/vda /root'
	echo 'exec /busybox switch_root /root /sbin/init'
} >"$initrd/init"
chmod +x "$initrd/init"
(cd "$initrd" && find . | busybox cpio -o -H newc) >"$root/boot/initrd.img-$version"
rm -r "$initrd"
