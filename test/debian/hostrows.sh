# What tells the hosts of hoststory.sh apart. start_ROW boots and prepares a host, and check_ROW runs while it serves.
echo secret >"$work/password"

# check_upgrade upgrades the host to the same programs with a higher version. The task must run on.
check_upgrade() {
	make_newer "$work/newer"
	[ "$ARCH" = amd64 ] || make_newer "$work/newer/linux_$ARCH" "bin/linux_$ARCH"
	pack_release "$work/release" "$work/newer" "$newer"
	task=$(shoal ps -q)
	show shoal upgrade --from "$work/release" --timeout 10m
	check "the host runs the new version" "$newer" shoal version --format '{{.Server.Version}}'
	check "and the same task" "$task" shoal ps -q
}

# Debian's newest kernel, under an immutable system: /usr is read-only, and /opt/bin is in the PATH.
start_newest() {
	power_on
	must on 1 sh -e <<-'SCRIPT'
		# With a line in fstab, the initial RAM disk would look for a device named /usr.
		printf '%s\n' '[Unit]' 'Before=shoal.service ssh.service' '[Service]' 'Type=oneshot' \
			'ExecStart=mount -o bind,ro /usr /usr' '[Install]' 'WantedBy=multi-user.target' \
			>/etc/systemd/system/read-only-usr.service
		systemctl enable --now read-only-usr
		echo 'SetEnv PATH=/usr/sbin:/usr/bin:/opt/bin' >/etc/ssh/sshd_config.d/path.conf
		systemctl restart ssh
	SCRIPT
	log_out
}

check_newest() {
	check_upgrade
	check "Shoal is in /opt" "$newer" on 1 /opt/bin/shoald --version
}

# Debian testing with sudo-rs and Rust's coreutils, which Ubuntu has too, on Debian 13's cloud kernel. The user needs a
# password for sudo.
start_testing() {
	power_on
	must on 1 sh -e <<-'SCRIPT'
		useradd --create-home --groups sudo anna
		echo anna:secret | chpasswd
		echo '%sudo ALL=(ALL:ALL) ALL' >/etc/sudoers # Debian has that file in the package of the other sudo
		cp -r ~/.ssh ~anna && chown -R anna ~anna/.ssh
		ln -sf /usr/lib/cargo/bin/sudo /usr/lib/cargo/bin/coreutils/* /usr/bin
	SCRIPT
	check "sudo is Rust's" sudo-rs on 1 sudo --version
	check "and so is head" uutils on 1 head --version
	must ssh anna@203.0.113.1 true # which leaves a shared connection without the group shoal
	user=anna up_options=--sudo-password-stdin
}

check_testing() { check "the client logs in as that user" ssh://anna@ shoal context inspect; }

# arm64 with 16K pages, as on a Raspberry Pi 5.
start_arm64() {
	power_on
	check "the pages have 16K" 16384 on 1 getconf PAGESIZE
	on 1 cat /usr/bin/busybox >"$HOME/shop/busybox-arm64"
	chmod +x "$HOME/shop/busybox-arm64"
}

check_arm64() {
	site() { curl -fsS -m 10 -H 'Host: shop.test' http://203.0.113.1/; }
	must shoal edge enable --email ops@example.test --ca https://127.0.0.1:14000/dir # no site needs a certificate
	must shoal service update --detach --label-add shoal.http=http://shop.test shop_web
	check "the edge serves the site" "host: aarch64" site
	check_upgrade
	check "the edge still does" "host: aarch64" site
	check_both_nodes
}

# start_second_node puts a host of the lab, which needs no emulator, at 203.0.113.2.
start_second_node() {
	must bin/lab up -nodes 1
	ip link add node2 up master switch type veth peer eth1 netns shoal-node1
	ip -n shoal-node1 addr add 203.0.113.2/24 dev eth1
	ip -n shoal-node1 link set eth1 up
	token=$(shoal swarm join-token -q worker)
}

second() { (eval "$(bin/lab env -node 1)" && shoal "$@"); }

# check_both_nodes lets that host join. A stack is built for both nodes, and each reaches the other's task.
check_both_nodes() {
	start_second_node
	show second swarm join --advertise-addr 203.0.113.2 --token "$token" 203.0.113.1
	check "both nodes are ready" "Ready Ready" sh -c 'shoal node ls --format "{{.Status}}" | xargs'

	cat >"$HOME/shop/both.yaml" <<-'YAML'
		name: both
		services:
		  web: {build: ., init: true, ports: ["8081:80"], deploy: {mode: global, update_config: {monitor: 1s}}}
	YAML
	show shoal deploy -f "$HOME/shop/both.yaml" --timeout 10m
	check "a task runs on each node" "both_web 2/2" shoal service ls --format '{{.Name}} {{.Replicas}}'
	check "this machine's task answers through the host" "host: $(uname -m)" page 1 8081
	check "the host's task answers through this machine" "host: $(on 1 uname -m)" page 2 8080

	must shoal stack rm both
	must second swarm leave
	must shoal node rm --force node1
	must bin/lab down
}
