#!/bin/sh
# disk.sh DIRECTORY SUITE [PACKAGE...] installs a stock Debian into DIRECTORY/disk.img, with its vmlinuz and initrd
# beside it, unless that was done by this script with these arguments. It is a server as one rents it: systemd, sshd
# and AppArmor, and neither runc, crun, nft nor restic unless they are named.
set -eu
dir=$1 suite=$2
shift 2
recipe=$({ echo "$suite" "$@"; cat "$0"; } | sha256sum)
[ "$(cat "$dir/recipe" 2>/dev/null)" != "$recipe" ] || exit 0

echo "Installing Debian $suite into $dir."
root=$dir/root
rm -rf "$dir" && mkdir -p "$dir"
packages=$(echo systemd systemd-sysv dbus udev kmod libpam-systemd linux-image-amd64 apparmor openssh-server \
	iproute2 procps curl ca-certificates "$@" | tr ' ' ,)
debootstrap --variant=minbase --include="$packages" "$suite" "$root" >"$dir/log" 2>&1 || { tail "$dir/log" >&2; exit 1; }
cp "$root"/boot/vmlinuz-* "$dir/vmlinuz"
cp "$root"/boot/initrd.img-* "$dir/initrd"
rm -f "$root"/var/cache/apt/archives/*.deb "$root/etc/hostname"
: >"$root/etc/resolv.conf"
: >"$root/etc/apt/sources.list" # out of reach

# The kernel's command line gives the name, and the MAC address the IP address.
for n in 1 2; do
	cat >"$root/etc/systemd/network/node$n.network" <<-NETWORK
		[Match]
		MACAddress=52:54:00:00:00:0$n
		[Network]
		Address=203.0.113.$n/24
		Gateway=203.0.113.254
	NETWORK
done
systemctl --quiet --root="$root" enable systemd-networkd
for unit in firewalld ufw nfs-server; do
	systemctl --quiet --root="$root" disable $unit 2>/dev/null || true # until a check starts it
done

ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
chroot "$root" sh -c 'mkdir -p ~root/.ssh && cat >~root/.ssh/authorized_keys' <"$dir/key.pub"
cp "$root/etc/ssh/ssh_host_ed25519_key.pub" "$dir/host-key.pub"

# With systemd.wants=checks.service, the machine runs checks.sh from a shared folder and powers off.
mkdir "$root/share"
cat >"$root/etc/systemd/system/checks.service" <<-'UNIT'
	[Unit]
	After=multi-user.target
	[Service]
	Type=exec
	Environment=HOME=/root
	ExecStartPre=/bin/mount -t 9p -o trans=virtio,version=9p2000.L share /share
	ExecStart=/bin/sh -c 'sh /share/checks.sh >>/share/log 2>&1; echo $? >/share/status; sync; systemctl poweroff'
UNIT

truncate -s 8G "$dir/disk.img"
mke2fs -q -F -t ext4 -d "$root" "$dir/disk.img"
rm -rf "$root"
echo "$recipe" >"$dir/recipe"
