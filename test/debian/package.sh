# The life of the .deb, on a disposable machine that runs Shoal from /usr/local. checks.sh runs it with the real
# systemd, and test/e2e/upgrade/package_test.go on a lab machine. $packages holds the versions 1.0.0-rc.1 and 1.0.0, and the current
# directory has bin/images.
old=$(echo "${packages:?}"/shoal_1.0.0-rc.1_*.deb)
new=$(echo "$packages"/shoal_1.0.0_*.deb)

# offline_apt runs apt-get without any repository.
offline_apt() {
	DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 -o APT::Sandbox::User=root \
		-o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=/dev/null "$@" </dev/null
}

daemon_pid() { systemctl show --property=MainPID --value shoal; }
wait_daemon() { check "$1" "Server: Shoal" shoal version; }
load_images() { for i in bin/images/*/; do tar -C "$i" -c . | shoal load -q || return; done; }

rm -f /var/lib/man-db/auto-update # indexing all man pages at each step is slow

# From /usr/local to the package, by the commands in its refusal.
mkdir -p /var/lib/precious && echo kept >/var/lib/precious/file
must shoal volume create -o type=none -o o=bind -o device=/var/lib/precious precious
must shoal run -d --name early --init -v precious:/data busybox:latest sleep 100000
must shoal service create --quiet --detach --name mesh -p 8001:80 hello:1
check "the mesh has a tunnel" shoal-vx ip link show type vxlan
must shoal create --name late --init busybox:latest echo started
container=$(pid_of early)

refusal=$(offline_apt install "$old" 2>&1)
check "the package refuses a second installation" "already installed in /usr/local" echo "$refusal"
check "and installs nothing" no holds test -e /usr/bin/shoald
must sh -ec "$(echo "$refusal" | grep -E '^    (systemctl|rm) ')"
hash -r
must offline_apt install "$old"
wait_daemon "the package takes over"
check "with the running container" "$container" pid_of early
check "which can be entered" kept shoal exec early cat /data/file
check "and with the one that has yet to start" started shoal start -a late

must offline_apt purge shoal
check "a purge ends the containers" no holds alive "$container"
check "deletes the data" yes holds test -z "$(ls -A /var/lib/shoal /run/shoal /etc/shoal/daemon.json 2>/dev/null | grep -v :)"
check "and the rules" no holds sh -c 'nft list tables | grep -q shoal'
check "and the tunnel" no holds sh -c 'ip link show type vxlan | grep -q shoal'
check "but not what a volume had mounted" kept cat /var/lib/precious/file

must offline_apt install "$old"
wait_daemon "a first installation starts the daemon"
check "also at boot" enabled systemctl is-enabled shoal
check "for the group" shoal stat -c %G /run/shoal.sock
check "there are man pages" /usr/share/man/man1/shoal-service-create.1.gz dpkg -L shoal
must load_images
must shoal swarm init --advertise-addr 127.0.0.1
must shoal service create --quiet --detach --name web -p 8000:80 hello:1
check "a service answers" hostname: curl -sm 2 127.0.0.1:8000
task=$(shoal ps -q)
container=$(pid_of "$task")

daemon=$(daemon_pid)
echo '{"labels": ["edited=yes"]}' >/etc/shoal/daemon.json
must offline_apt install "$new"
check "an upgrade ends the old daemon" no holds alive "$daemon"
check "starts one with the edited configuration" edited=yes shoal info --format '{{.Labels}}'
check "and keeps the container" "$container" pid_of "$task"

daemon=$(daemon_pid)
must offline_apt remove shoal
check "a removal ends the daemon" no holds alive "$daemon"
check "but not the service" hostname: curl -sm 2 127.0.0.1:8000

touch /usr/local/bin/shoald
check "a purge spares the data of a later installation" "are kept" offline_apt purge shoal
rm /usr/local/bin/shoald

must offline_apt install "$new"
check "the swarm is back with the package" 1/1 shoal service ls --format '{{.Replicas}}'
check "and so is its container" "$container" pid_of "$task"
