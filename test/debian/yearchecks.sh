# year.sh runs this in the VM at each boot. When it ends, systemd shuts the machine down.
set -u
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

. /share/check.sh
patience=240 # the watchdog alone takes two minutes

data=/var/lib/shoal
unit() { systemctl show --property="$1" --value shoal; }
inbox() { grep --text '"status":"firing"' /root/inbox; } # the power cut can leave zeros in it
ask_by_name() { curl -sm 20 127.0.0.1:8000/cgi-bin/ask; }
has_disk_alert() { alerts=$(shoal alert ls) && echo "$alerts" | echo "[$(holds grep -q node-disk)]"; }

# check_sites WHEN: every site of year.yaml that has restarts must answer, and so must the built one.
check_sites() {
	for port in 8001 8002 8003 8004 8005; do
		check "port $port answers $1" hostname: curl -sm 5 127.0.0.1:$port
	done
	check "a task resolves a name $1" hostname: ask_by_name
}

# The receiver keeps its messages on the root disk, which stays healthy.
start_receiver() {
	mkdir -p /root/receiver/cgi-bin && cp /share/busybox /root/receiver
	printf '#!/bin/sh\n(cat; echo) >>/root/inbox\nsync /root/inbox\necho\necho ok\n' >/root/receiver/cgi-bin/hook
	chmod +x /root/receiver/cgi-bin/hook
	cat >/etc/systemd/system/receiver.service <<-'UNIT'
		[Unit]
		Before=shoal.service
		[Service]
		ExecStart=/root/receiver/busybox httpd -f -p 127.0.0.1:9000 -h /root/receiver
		[Install]
		WantedBy=multi-user.target
	UNIT
	must systemctl enable --now receiver

	echo http://127.0.0.1:9000/cgi-bin/hook >/root/url
	must shoal secret create url /root/url
	must shoal alert receiver create owner --webhook --url-secret url
}

install_shoal() {
	mkdir $data && echo "/dev/vdb $data ext4 errors=remount-ro 0 2" >>/etc/fstab
	must systemctl daemon-reload
	must mount $data
	must sh -ec 'fallocate -l 512M /swap; chmod 600 /swap; mkswap /swap; swapon /swap'
	# In a busy emulator, the first self-test can time out while the kernel loads modules. It then asks for another try.
	check "setup installs Shoal" "[done]" sh -c '/share/shoal setup --from /share/current --timeout 5m && echo "[done]"'
	for image in /share/images/*/; do tar -C "$image" -c . | shoal load -q >/dev/null; done
	must shoal swarm init --advertise-addr 127.0.0.1
}

# deploy_sites adds a built service to year.yaml, which calls another service by name for each request.
deploy_sites() {
	mkdir /root/sites && cd /root/sites || exit 1
	cp /share/year.yaml compose.yaml
	echo 'services: {built: {build: ., init: true, ports: ["8000:80"]}}' >compose.override.yaml
	printf '#!/bin/sh\necho\nwget -qO- http://always\n' >ask
	printf '%s\n' 'FROM busybox' 'COPY ask /site/cgi-bin/' 'RUN chmod +x /site/cgi-bin/ask' \
		'CMD ["httpd", "-f", "-h", "/site"]' >Dockerfile
	must shoal deploy --timeout 10m
}

# check_watchdog stops the daemon. No request may fail until systemd has started the next one.
check_watchdog() {
	hung=$(unit MainPID) containers=$(shoal ps -q) requests=0 deadline=$(($(date +%s) + patience))
	check "the daemon has turned on the watchdog" 2min unit WatchdogUSec
	must kill -STOP "$hung"
	while alive "$hung" || [ "$(unit SubState)" != running ]; do
		[ "$(date +%s)" -lt $deadline ] || { echo "FAILED: systemd has not replaced the hung daemon"; exit 1; }
		ask_by_name | grep -q hostname: || { echo "FAILED: request $requests without the daemon"; exit 1; }
		requests=$((requests + 1))
		sleep 2
	done

	echo "ok: $requests requests have resolved a name without the daemon"
	check "the watchdog has ended the daemon" "Watchdog timeout" journalctl -b -u shoal --grep Watchdog
	check "the containers are the same" "$containers" shoal ps -q
}

# check_full_disk CAUSE: the owner is told, and can still remove a service.
check_full_disk() {
	check "the receiver has the cause" "$1" inbox
	must shoal service rm culprit
	check_sites "with $1"
}

prepare_fault() {
	must mountpoint $data
	rm -rf $data/ballast
	check "the disk has no alert" "[no]" has_disk_alert
	must shoal service create --quiet --no-resolve-image --name culprit hello:1
}

case $(cat /share/stage) in
install)
	install_shoal
	start_receiver
	deploy_sites
	check_sites "after a build with 1 GB"
	check "builds may swap" yes holds grep -q "^[1-9m]" /sys/fs/cgroup/shoal.slice/build/memory.swap.max
	check_watchdog
	must shoal restart $(shoal ps -q)
	check_sites "after a restart of its container"
	check "so does the site without restarts" hostname: curl -sm 5 127.0.0.1:8006
	;;
power)
	check_sites "after a shutdown"
	echo 0 >/share/status
	echo b >/proc/sysrq-trigger # without a sync, and the emulator exits
	;;
bytes)
	check_sites "after a power cut"
	prepare_fault
	fallocate -l 2G $data/ballast 2>/dev/null
	cat /dev/zero >>$data/ballast 2>/dev/null
	check_full_disk "no space left"
	;;
inodes)
	check_sites "after a boot without space"
	prepare_fault
	mkdir $data/ballast && seq -f "$data/ballast/%g" 8192 | xargs touch 2>/dev/null
	check_full_disk "no inodes left"
	;;
read-only)
	check_sites "after a boot without inodes"
	prepare_fault
	daemon=$(unit MainPID)
	echo "a fault of the test" >/sys/fs/ext4/vdb/trigger_fs_error
	check "the receiver has the cause" read-only inbox
	check "and so has a refused command" read-only shoal service scale --detach culprit=2
	check_sites "on a read-only disk"
	check "the daemon has survived" yes holds alive "$daemon"
	must systemctl restart shoal
	check "a daemon that starts now names the cause" read-only shoal service ls
	check_sites "after that restart"
	;;
repaired)
	check_sites "after the disk's repair"
	check "the receiver knows why the site without restarts is down" "shut down or lost power" \
		grep --text sites_never /root/inbox
	check "no daemon has panicked" "[0]" sh -c 'echo "[$(journalctl -u shoal | grep -c "panic:")]"'
	;;
esac
