# The story of test/e2e/cloud/hoststory_test.go on the emulated host $ROW, from shoal up to shoal uninstall. hosts.sh starts this
# with the host's disk in $DISK, and its architecture in $ARCH.
disks=$PWD/bin/debian/hosts
. test/debian/check.sh
. test/debian/rented.sh
. test/debian/hostrows.sh
set +e
patience=600

journalctl() { on 1 journalctl "$@"; }
page() { curl -fsS -m 10 "http://203.0.113.${1:-1}:${2:-8080}/"; }
in_web() { shoal exec shop_web.1 sh -c "$1"; }
step() { echo "== $(date +%T) $*"; }

# pack_release DIRECTORY PROGRAMS VERSION
pack_release() { must bin/pack -fast -formats tar.zst -bin "$2" -version "$3" -out "$1" "linux/$ARCH"; }

install_shoal() { shoal up --from "$work/current" $up_options "$user@203.0.113.1" <"$work/password"; }

power_on() {
	boot "$DISK" "$ROW" '' -smp 1 -m 2G $(card 1) -drive "file=$work/disk.img,if=virtio,format=raw,cache=unsafe" &
	emulator=$!
	await_boot
}

await_boot() { check "the host has booted" "[up]" on 1 'systemctl is-system-running --wait; echo "[up]"'; }

cut_power() {
	kill -KILL $(pgrep -P $emulator)
	wait $emulator
	log_out
}

# log_out closes the shared connections.
log_out() { for socket in "$work"/*203.0.113.1; do ssh -O exit -S "$socket" 203.0.113.1 2>/dev/null; done; }

# A login takes seconds in the emulator, so the client's commands share a connection.
printf '%s\n' 'ControlMaster auto' "ControlPath $work/%r@%n" 'ControlPersist yes' \
	'ConnectTimeout 60' >>"$work/ssh_config"
cp bin/shoal "$HOME/.local/bin"
cp -r test/e2e/cloud/testdata/hoststory "$HOME/shop"
cp /bin/busybox "$HOME/shop/busybox-amd64"
user=root up_options=
plug_in 1 "$DISK"
cp --sparse=always "$DISK/disk.img" "$work"

step "Booting"
"start_$ROW"
show on 1 'uname -rm; getconf PAGESIZE; systemctl --version | head -1; cat /sys/fs/cgroup/cgroup.controllers'
for controller in cpuset cpu io memory pids; do
	check "cgroup v2 has the controller" " $controller " echo " $(echo "$shown" | tail -1) "
done

step "Installing"
pack_release "$work/current" bin "$current"
show patiently install_shoal
show shoal doctor
check "doctor has tried a build" "built an image with a RUN step" echo "$shown"

step "A build, and a deploy with limits"
show shoal deploy -f "$HOME/shop/compose.yaml" --timeout 10m
check "the site answers" host: page
check "the kernel has the task's limit" 33554432 in_web 'cat /sys/fs/cgroup/memory.max'

step "A backup and a restore"
must in_web 'echo saved >/data/note; chown 70 /data/note'
must shoal backup create --all --keep all far /var/backups/shoal
show shoal volume backup shop_data
must in_web 'rm /data/note'
show shoal volume restore --yes shop_data
check "the file is back" "70 saved" in_web 'echo $(stat -c %u /data/note; cat /data/note)'

step "What only this row shows"
"check_$ROW"

step "A full disk"
image=$(shoal service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' shop_web)
must shoal service create --detach --name hog --mount source=junk,target=/v --stop-signal KILL "$image" sh -c '
	for size in 1G 64M 4M; do while fallocate -l $size /v/$RANDOM$RANDOM; do :; done; done 2>/dev/null
	while :; do cat /dev/zero >>/v/rest 2>/dev/null; sleep 1; done'
check "the disk is full" "[0]" on 1 'echo [$(df --output=avail /var/lib/shoal | tail -1 | xargs)]'
check "an alert says so" node-disk shoal alert ls
for change in 1 2 3 4 5; do must shoal service update --detach --label-add change=$change hog; done
check "the site answers" host: page

step "A power cut"
cut_power
power_on
check "the site is back" host: page
must shoal service rm hog
check "the volume can be removed" "[junk]" sh -c 'echo "[$(shoal volume rm junk)]"'
check "the restored file has lasted" saved in_web 'cat /data/note'

step "Uninstalling"
show on 1 shoal uninstall --purge --yes --force
check "no program is left" "[]" on 1 'echo "[$(find /usr/local /opt -name "*shoal*")]"'
step "Done"
