#!/bin/sh
# Boots a stock Debian 12, with systemd, cgroup v2, AppArmor and its own kernel, in a VM without a network, and runs
# checks.sh in it. This covers what namespaces on a developer's machine cannot. It needs root and about ten
# minutes. The VM is cached in bin/debian; remove that directory to rebuild it.
set -eu
cd "$(dirname "$0")/../.."
dir=bin/debian
mkdir -p $dir/share

if [ ! -e $dir/disk.img ]; then
	rm -rf $dir/root
	debootstrap --variant=minbase \
		--include=systemd,systemd-sysv,dbus,udev,kmod,linux-image-amd64,runc,crun,nftables,iptables,iproute2,apparmor,procps,curl,busybox-static,ca-certificates,python3-minimal,nfs-kernel-server,nfs-common,firewalld,ufw,libpam-systemd \
		bookworm $dir/root >$dir/debootstrap.log 2>&1 || { tail $dir/debootstrap.log >&2; exit 1; }
	cp $dir/root/boot/vmlinuz-* $dir/vmlinuz
	cp $dir/root/boot/initrd.img-* $dir/initrd
	echo debian >$dir/root/etc/hostname
	: >$dir/root/etc/resolv.conf
	mkdir -p $dir/root/share
	cat >$dir/root/etc/systemd/system/checks.service <<-'UNIT'
		[Unit]
		After=multi-user.target
		[Service]
		Type=exec
		Environment=HOME=/root
		ExecStartPre=/bin/mount -t 9p -o trans=virtio,version=9p2000.L share /share
		ExecStart=/bin/sh -c 'sh /share/checks.sh >>/share/log 2>&1; echo $? >/share/status; sync; systemctl poweroff'
		[Install]
		WantedBy=multi-user.target
	UNIT
	systemctl --quiet --root=$dir/root disable firewalld ufw nfs-server # until checks.sh starts them
	mkdir -p $dir/root/etc/systemd/system/multi-user.target.wants
	ln -s ../checks.service $dir/root/etc/systemd/system/multi-user.target.wants/
	truncate -s 8G $dir/disk.new
	mke2fs -q -F -t ext4 -d $dir/root $dir/disk.new
	mv $dir/disk.new $dir/disk.img
	rm -rf $dir/root
fi

rm -rf $dir/share/*
cp lab/debian/*.sh lab/debian/*.py $dir/share/
CGO_ENABLED=0 go test -c -o $dir/share/overlay.test ./internal/network/overlay
CGO_ENABLED=0 go test -tags debian -c -o $dir/share/ ./internal/volume/keeper ./cmd/containerd-shim-shoal-v1
mke2fs -q -t ext4 -I 256 -O quota,project $dir/share/quota.img 64M
mkdir $dir/share/shoal
cp -r Makefile go.mod dist $dir/share/shoal/
mkdir $dir/share/shoal/bin
cp -r bin/images bin/lab $(ls -I internal cmd | sed 's|^|bin/|') $dir/share/shoal/bin/
for version in 1.0.0-rc.1 1.0.0; do
	bin/pack -fast -formats deb -version $version -out $dir/share/packages linux/amd64
done

# Archives for shoal setup and upgrade: this version, a higher one, and one whose daemon does not start.
pack_archive() { bin/pack -fast -formats tar.zst -bin $dir/programs -version "$2" -out "$dir/share/$1" linux/amd64; }
current=$(bin/shoal --version | cut -d' ' -f3)
newer=9${current#?}
mkdir -p $dir/programs
cp bin/*shoal* $dir/programs/
pack_archive current "$current"
LC_ALL=C sed -i "s/$current/$newer/g" $dir/programs/shoald # much faster than linking
pack_archive newer "$newer"
printf '#!/bin/sh\n[ "$1" = --validate ]\n' >$dir/programs/shoald
pack_archive broken "$newer"
rm -r $dir/programs

accel=tcg,thread=multi
grep -qwE 'vmx|svm' /proc/cpuinfo && [ -w /dev/kvm ] && accel=kvm # many times as fast
cp --sparse=always $dir/disk.img $dir/run.img
trap 'rm -f $dir/run.img' EXIT
for boot in first second; do
	rm -f $dir/share/status
	echo "== $boot boot" >>$dir/share/log
	timeout 2400 qemu-system-x86_64 -M q35 -cpu max -accel $accel -m 3G -smp 2 -nic none -display none -monitor none \
		-kernel $dir/vmlinuz -initrd $dir/initrd -append "root=/dev/vda rw console=ttyS0 quiet mitigations=off" \
		-drive file=$dir/run.img,if=virtio,format=raw,cache=unsafe -virtfs local,path=$dir/share,mount_tag=share,security_model=none \
		-serial file:$dir/console.log -no-reboot || true
	if [ "$(cat $dir/share/status 2>/dev/null)" != 0 ]; then
		cat $dir/share/log
		echo "The $boot boot failed; $dir/console.log has what the machine said." >&2
		exit 1
	fi
done
cat $dir/share/log
