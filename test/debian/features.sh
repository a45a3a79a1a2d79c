# Boots Debian 12 twice, without a network, and runs checks.sh in it. run.sh sources this.
dir=bin/debian/features
sh test/debian/disk.sh $dir bookworm runc crun nftables iptables busybox-static python3-minimal \
	nfs-kernel-server nfs-common firewalld ufw

rm -rf $dir/share && mkdir $dir/share
cp test/debian/*.sh test/debian/*.py $dir/share/
CGO_ENABLED=0 go test -c -o $dir/share/overlay.test ./internal/network/overlay
CGO_ENABLED=0 go test -tags debian -c -o $dir/share/ ./internal/volume/keeper ./cmd/containerd-shim-shoal-v1
mke2fs -q -t ext4 -I 256 -O quota,project $dir/share/quota.img 64M
mkdir $dir/share/shoal
cp -r Makefile go.mod dist $dir/share/shoal/
mkdir $dir/share/shoal/bin
cp -r bin/images bin/lab bin/*shoal* $dir/share/shoal/bin/
for version in 1.0.0-rc.1 1.0.0; do
	bin/pack -fast -formats deb -version $version -out $dir/share/packages linux/amd64
done

# Archives for shoal setup and upgrade: this version, a higher one, and one whose daemon does not start.
pack_archive() { bin/pack -fast -formats tar.zst -bin "$1" -version "$2" -out "$dir/share/$3" linux/amd64; }
pack_archive bin "$current" current
make_newer $dir/programs
pack_archive $dir/programs "$newer" newer
printf '#!/bin/sh\n[ "$1" = --validate ]\n' >$dir/programs/shoald
pack_archive $dir/programs "$newer" broken
rm -r $dir/programs

cp --sparse=always $dir/disk.img $dir/run.img
trap 'rm -f $dir/run.img' EXIT
boot_checks $dir first
boot_checks $dir second
cat $dir/share/log
