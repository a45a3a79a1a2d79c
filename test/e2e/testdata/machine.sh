#!/bin/sh
# Init script of a fake cloud machine; see machine_test.go. It is started like shoald and ignores its arguments.
[ -n "$MACHINE" ] || MACHINE=1 exec unshare --mount --propagation private "$0" "$@"
set -e

# Writes go to overlays in the machine's own directory and disappear with it.
disk=@DIR@/disk
rm -rf $disk @DIR@/booted
mkdir -m 700 $disk
for d in /etc /usr /var/lib /var/log /var/cache; do
	mkdir -p $disk$d $disk/work$d
	mount -t overlay -o lowerdir=$d,upperdir=$disk$d,workdir=$disk/work$d overlay $d
done
mkdir -p /var/lib/shoal
mount --bind @DATA@ /var/lib/shoal
mount --bind @RUN@ /run
# lab/dockerd joins this namespace.
echo $$ >/run/mounts.pid
# The cgroups are the real machine's. Hide those of its own Shoal from an uninstallation.
for d in /sys/fs/cgroup/shoal /sys/fs/cgroup/shoal.slice /sys/fs/cgroup/*/shoal /sys/fs/cgroup/*/shoal.slice; do
	[ ! -d $d ] || mount -t tmpfs tmpfs $d
done
# Start without Shoal installed, and without a source of packages.
rm -rf /etc/shoal /usr/local/bin/*shoal* /usr/bin/*shoal* /etc/systemd/system/shoal.service /usr/lib/systemd/system/shoal.service
rm -rf /etc/apt/sources.list* /var/lib/apt/lists/* /usr/sbin/policy-rc.d

export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset DOCKER_HOST DOCKER_CONFIG

# As with systemd, the daemon is a child of init, whoever asks for it. The extra flags fit it into the lab.
mkdir -p /run/systemd/system
mkfifo /run/systemd/start /run/systemd/started
while read -r command; do
	setsid env -i PATH="$PATH" SHOAL_LAB_HOST=@NAME@ $command --pidfile @PIDFILE@ --cgroup-parent @CGROUP@/@NAME@ --log-level debug \
		--registry-mirror http://@REGISTRY@ --insecure-registry @REGISTRY@ </dev/null >>@LOG@ 2>&1 &
	echo $! >/run/systemd/started
done <>/run/systemd/start &

cat >/usr/bin/systemctl <<'EOF'
#!/bin/sh
# A minimal systemctl for Shoal's unit.
wanted=/run/systemd/enabled
pid=$(cat /run/systemd/pid 2>/dev/null)
running() { grep -qs '^State:.[^Z]' /proc/${pid:-none}/task/*/status; }

stop() {
	! running || kill $pid
	while running; do sleep 0.05; done
}

start() {
	if ! running; then
		grep -hs ^ExecStartPre= /etc/systemd/system/shoal.service.d/*.conf | sed 's/^ExecStartPre=//' | sh -e || exit 1
		grep -hs ^ExecStart= /etc/systemd/system/shoal.service /usr/lib/systemd/system/shoal.service | sed 's/^ExecStart=//;q' >/run/systemd/start
		pid=$(tee /run/systemd/pid </run/systemd/started)
	fi
	until [ -S /run/shoal.sock ] && curl -fso /dev/null --unix-socket /run/shoal.sock http://localhost/_ping; do
		running || { echo "Job for shoal.service failed." >&2; exit 1; }
		sleep 0.05
	done
}

case "$*" in
"enable shoal"*) touch $wanted ;;
"enable --now shoal") touch $wanted; start ;;
"disable shoal"*) rm -f $wanted ;;
"disable --now shoal") rm -f $wanted; stop ;;
"start shoal"*) start ;;
"stop shoal"*) stop ;;
*"try-restart shoal"*) ! running || { stop; start; } ;;
*"restart shoal"*) stop; start ;;
"reload shoal") kill -HUP $pid ;;
"is-enabled docker."*) [ -e /run/systemd/$2 ] && echo enabled ;;
*is-enabled*) [ -e $wanted ] && echo enabled ;;
"show --property=MainPID --value shoal") echo $pid ;;
"show --property=ExecStart --value shoal") echo "{ argv[]=shoald --pidfile @PIDFILE@ --cgroup-parent @CGROUP@/@NAME@ ; }" ;;
*is-active*) running ;;
daemon-reload | "reset-failed shoal") ;;
*)
	echo "systemctl $*: the lab has no systemd" >&2
	exit 1
	;;
esac
EOF
chmod 755 /usr/bin/systemctl

echo @USERDATA@ | base64 -d >$disk/user-data
sh $disk/user-data
touch @DIR@/booted
exec sleep infinity
