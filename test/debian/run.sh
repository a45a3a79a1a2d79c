#!/bin/sh
# run.sh PART... tests Shoal on stock Debian in an emulator, for what namespaces on a developer's machine cannot show.
# The parts are machines, features, takeover, year, and hosts or hosts/ROW. It needs root, and keeps the disks in
# bin/debian.
set -eu
cd "$(dirname "$0")/../.."

cpu=max,la57=off,svm=off # five levels of page tables and nested virtualization only slow the emulator down
accel=tcg,thread=multi
if grep -qwE 'vmx|svm' /proc/cpuinfo && [ -w /dev/kvm ]; then accel=kvm; fi # many times as fast

# boot DIRECTORY HOSTNAME KERNEL-ARGUMENT QEMU-ARGUMENT... replaces the shell with the machine of disk.sh.
boot() {
	machine=$1 line="root=/dev/vda rw quiet mitigations=off systemd.hostname=$2 $3"
	shift 3
	case $(cat "$machine/arch") in
	amd64) emulator="qemu-system-x86_64 -M q35 -cpu $cpu -accel $accel" port=ttyS0 ;;
	arm64) emulator="qemu-system-aarch64 -M virt -cpu cortex-a76" port=ttyAMA0 ;; # the Raspberry Pi 5's
	esac
	exec timeout 90m $emulator -m 3G -smp 2 -display none -monitor none -serial "file:$machine/console.log" \
		-kernel "$machine/vmlinuz" -initrd "$machine/initrd" -append "console=$port $line" "$@"
}

# boot_checks DIRECTORY NAME QEMU-ARGUMENT... boots DIRECTORY/run.img without a network, and runs share/checks.sh in it.
boot_checks() {
	machine=$1 round=$2
	shift 2
	rm -f "$machine/share/status"
	echo "== $round boot" >>"$machine/share/log"
	(boot "$machine" debian "systemd.wants=checks.service systemd.mask=systemd-networkd-wait-online.service" \
		-nic none -no-reboot \
		-drive "file=$machine/run.img,if=virtio,format=raw,cache=unsafe" \
		-virtfs "local,path=$machine/share,mount_tag=share,security_model=none" "$@") || true
	if [ "$(cat "$machine/share/status" 2>/dev/null)" != 0 ]; then
		cat "$machine/share/log"
		echo "The $round boot failed; $machine/console.log has what the machine said." >&2
		exit 1
	fi
}

current=$(bin/shoal --version | cut -d' ' -f3)
newer=9${current#?}

# make_newer DIRECTORY [FROM] copies the programs, and raises their version. That is much faster than linking.
# The linker ends the version with a zero byte, which tells it from other strings that contain 1.2.3.
make_newer() {
	rm -rf "$1" && mkdir -p "$1"
	cp "${2:-bin}"/*shoal* "$1"
	ln -s "$PWD/bin/nfpm" "$1" # only packages need it
	LC_ALL=C sed -i "s/$(echo "$current" | sed 's/\./[.]/g')\x00/$newer\x00/g" "$1/shoald" "$1/shoal"
}

# run_apart PART runs it in namespaces of its own, which have no route out and end all that it starts.
run_apart() { unshare --net --pid --fork --kill-child --mount-proc sh test/debian/run.sh "$1-apart"; }

for part; do
	case $part in
	features | year) (. "test/debian/$part.sh") ;;
	machines)
		sh test/debian/disk.sh bin/debian/node1 bookworm
		sh test/debian/disk.sh bin/debian/node2 trixie
		run_apart machines
		;;
	takeover)
		sh test/debian/disk.sh bin/debian/docker/node1 trixie docker.io docker-cli nftables
		sh test/debian/disk.sh bin/debian/docker/node2 bookworm docker.io nftables
		run_apart takeover
		;;
	hosts | hosts/*) (. test/debian/hosts.sh) ;;
	machines-apart | takeover-apart | hoststory-apart) . "test/debian/${part%-apart}.sh" ;;
	*) echo "There is no part $part: choose machines, features, takeover, year or hosts." >&2 && exit 1 ;;
	esac
done
