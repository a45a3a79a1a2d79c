# Takes a Debian 12 with one core, 1 GB and a small data disk through the events of a year, without a network. Each
# boot runs one stage of yearchecks.sh. run.sh sources this.
dir=bin/debian/year
sh test/debian/disk.sh $dir bookworm

rm -rf $dir/share && mkdir $dir/share
cp -r test/debian/check.sh test/e2e/cluster/testdata/year.yaml bin/images bin/shoal /bin/busybox $dir/share/
cp test/debian/yearchecks.sh $dir/share/checks.sh
bin/pack -fast -formats tar.zst -version "$current" -out $dir/share/current linux/amd64

trap 'rm -f $dir/run.img $dir/data.img' EXIT
cp --sparse=always $dir/disk.img $dir/run.img
mke2fs -q -F -t ext4 -N 8192 $dir/data.img 2G

for stage in install power bytes inodes read-only repaired; do
	echo $stage >$dir/share/stage
	boot_checks $dir $stage -m 1G -smp 1 -drive file=$dir/data.img,if=virtio,format=raw,cache=unsafe
done
cat $dir/share/log
