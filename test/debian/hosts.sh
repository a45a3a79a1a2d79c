# The rows of make hosts-emulated: hoststory.sh on each kind of host whose kernel or system the lab cannot imitate.
# run.sh sources this, with hosts or hosts/ROW in $part.
#
# A row that has passed is skipped until the programs or these scripts change, so an interrupted run resumes.
results=bin/debian/hosts
rows='newest testing arm64'
[ "$part" = hosts ] || rows=${part#hosts/}

# make_disk NAME KERNEL SUITE [PACKAGE...]
make_disk() {
	DISK=$PWD/$results/$1 kernel=$2
	shift 2
	KERNEL=$kernel sh test/debian/disk.sh "$DISK" "$@"
}

mkdir -p $results
inputs=$(cat bin/*shoal* bin/linux_arm64/* test/debian/*.sh test/e2e/cloud/testdata/hoststory/* | cksum)
failed=
for ROW in $rows; do
	if [ "$(cat "$results/$ROW.passed" 2>/dev/null)" = "$inputs" ]; then
		echo "$ROW: passed earlier"
		continue
	fi

	export ROW DISK ARCH=amd64
	case $ROW in
	newest) make_disk newest linux-image-cloud-amd64/trixie-backports trixie ;;
	testing) make_disk testing linux-image-cloud-amd64/trixie testing sudo-rs rust-coreutils ;;
	arm64) ARCH=arm64 && make_disk arm64 linux-image-arm64-16k trixie ;;
	*) echo "There is no row $ROW: choose newest, testing or arm64." >&2 && exit 1 ;;
	esac

	echo "$ROW: running; its log is $results/$ROW.log"
	began=$(date +%s) result=passed
	if unshare --net bin/lab apart sh test/debian/run.sh hoststory-apart >"$results/$ROW.log" 2>&1; then
		echo "$inputs" >"$results/$ROW.passed"
	else
		tail -n 40 "$results/$ROW.log"
		failed="$failed $ROW" result=FAILED
	fi
	echo "$ROW: $result after $((($(date +%s) - began) / 60)) minutes"
	rm -rf $results/work
done
[ -z "$failed" ] || { echo "These rows have failed:$failed" >&2 && exit 1; }
