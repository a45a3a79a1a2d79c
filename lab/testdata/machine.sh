#!/bin/sh
# Init script of a fake cloud machine; see machine_test.go. It is started like shoald and ignores its arguments.
[ -n "$MACHINE" ] || MACHINE=1 exec unshare --mount --propagation private "$0" "$@"
set -e

# Writes go to overlays in the machine's own directory and disappear with it.
disk=@DIR@/disk
rm -rf $disk @DIR@/booted
for d in /etc /usr/local /var/lib; do
	mkdir -p $disk$d $disk/work$d
	mount -t overlay -o lowerdir=$d,upperdir=$disk$d,workdir=$disk/work$d overlay $d
done
mkdir -p /var/lib/shoal
mount --bind @DATA@ /var/lib/shoal
mount --bind @RUN@ /run
# Start without Shoal installed.
rm -rf /etc/shoal /usr/local/bin/shoal* /usr/local/bin/containerd-shim-shoal-v1

mkdir -p $disk/bin
cat >$disk/bin/systemctl <<'EOF'
#!/bin/sh
# A minimal systemctl for Shoal's unit. The extra flags fit the daemon into the lab.
case "$*" in
daemon-reload) exit ;;
"enable --now shoal") ;;
"restart shoal")
	pid=$(cat @PIDFILE@)
	kill $pid
	while kill -0 $pid 2>/dev/null; do sleep 0.05; done
	;;
*)
	echo "systemctl $*: the lab has no systemd" >&2
	exit 1
	;;
esac
start=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/shoal.service)
setsid env -i PATH="$PATH" SHOAL_LAB_HOST=@NAME@ $start --pidfile @PIDFILE@ --cgroup-parent /shoal-lab/@NAME@ --log-level debug \
	--registry-mirror http://@REGISTRY@ --insecure-registry @REGISTRY@ </dev/null >>@LOG@ 2>&1 &
EOF
chmod 755 $disk/bin/systemctl

export PATH=$disk/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset DOCKER_HOST DOCKER_CONFIG
echo @USERDATA@ | base64 -d >$disk/user-data
sh $disk/user-data
touch @DIR@/booted
exec sleep infinity
