#!/bin/sh
# disk.sh DIRECTORY SUITE [PACKAGE...] installs a stock Debian into DIRECTORY/disk.img, with its vmlinuz and initrd
# beside it, unless that was done by this script with these arguments. It is a server as one rents it: systemd, sshd
# and AppArmor, and neither runc, crun, nft nor restic unless they are named.
#
# KERNEL names another kernel's package, as PACKAGE or PACKAGE/SUITE. ARCH=arm64 makes a disk of that architecture.
set -eu
dir=$1 suite=$2 arch=${ARCH:-amd64} kernel=${KERNEL:-linux-image-amd64}
shift 2
recipe=$({ echo "$suite" "$arch" "$kernel" "$@"; cat "$0" test/debian/foreign.sh; } | sha256sum)
[ "$(cat "$dir/recipe" 2>/dev/null)" != "$recipe" ] || exit 0

logged() { "$@" >>"$dir/log" 2>&1 || { tail "$dir/log" >&2; exit 1; }; }

# bootstrap OPTION PACKAGE... installs the system with these additional packages.
bootstrap() {
	option=$1
	shift
	packages=$(echo systemd systemd-sysv dbus udev kmod libpam-systemd apparmor openssh-server iproute2 procps curl \
		ca-certificates "$@" | tr ' ' ,)
	logged debootstrap $option --arch="$arch" --variant=minbase --include="$packages" "$suite" "$root"
}

echo "Installing Debian $suite into $dir."
root=$dir/root
rm -rf "$dir" && mkdir -p "$dir"
case $arch,$kernel in
amd64,*/*) # debootstrap reads only one suite
	bootstrap '' "$@"
	mirror=$(awk '{ print $2; exit }' "$root/etc/apt/sources.list")
	source=${kernel#*/}
	printf "deb $mirror %s main\n" "${source%-backports}" "$source" | uniq >"$root/etc/apt/sources.list"
	logged chroot "$root" apt-get update
	logged chroot "$root" env DEBIAN_FRONTEND=noninteractive \
		apt-get install -y --no-install-recommends -t "$source" "${kernel%/*}"
	;;
amd64,*) bootstrap '' "$kernel" "$@" ;;
*)
	bootstrap --foreign "$kernel" busybox-static "$@"
	logged sh test/debian/foreign.sh "$root"
	;;
esac
cp "$root"/boot/vmlinuz-* "$dir/vmlinuz"
cp "$root"/boot/initrd.img-* "$dir/initrd"
echo "$arch" >"$dir/arch"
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
home=$root/root
install -D -m 600 "$dir/key.pub" "$home/.ssh/authorized_keys"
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
