# Shared shims and both runtimes, on cgroup v2 under systemd. checks.sh sources this.
shim_of() { ps -o ppid= -p "$(pid_of "$1")" | tr -d ' '; }
state() { shoal inspect "$1" --format '{{.HostConfig.Runtime}} {{.State.Status}} {{.State.ExitCode}} {{.State.OOMKilled}}'; }
watches() { echo "[$(ls -l "/proc/$1/fd" | grep -c inotify)]"; }
remains() { echo "[$(find /sys/fs/cgroup -name "*$1*"; systemctl list-units --all --no-legend "*$1*"; grep "$1" /proc/mounts)]"; }

check "crun is the release's" shoal-crun shoal info --format '{{(index .Runtimes "crun").Path}}'
check "and is the default" crun shoal info --format '{{.DefaultRuntime}}'
modprobe tun
for rt in runc crun; do
	one=$(shoal run -d --runtime $rt --pids-limit -1 busybox:latest sleep 100000)
	shim=$(shim_of "$one")
	before=$(watches "$shim")
	check "$rt runs a container" "$rt running" state "$one"
	check "$rt: under AppArmor" "docker-default (enforce)" shoal exec "$one" cat /proc/1/attr/current
	check "$rt: an exec too" "docker-default (enforce)" shoal exec "$one" cat /proc/self/attr/current
	check "$rt: the shim has the daemon's OOM score" -500 cat "/proc/$shim/oom_score_adj"
	check "$rt: the container has not" "[0]" shoal exec "$one" sh -c 'echo "[$(cat /proc/1/oom_score_adj)]"'
	check "$rt: an exec has not" "[0]" shoal exec "$one" sh -c 'echo "[$(cat /proc/self/oom_score_adj)]"'
	systemctl daemon-reload
	check "$rt: devices stay closed after a reload of systemd" "not permitted" \
		shoal exec "$one" sh -c 'mknod /loop c 10 237; : </loop'
	check "$rt: the host's console too" "not permitted" shoal exec "$one" sh -c 'mknod /console c 5 1; : </console'
	check "$rt: TUN is open" opened shoal exec "$one" sh -c 'mknod /tun c 10 200; : </tun && echo opened'
	check "$rt: /proc/sys has all its flags" "proc ro,nosuid,nodev,noexec" shoal exec "$one" grep ' /proc/sys ' /proc/mounts
	shoal update --cpu-shares 2 "$one" >/dev/null
	systemctl daemon-reload
	check "$rt: new shares reach the unit" "[1]" sh -c "echo [\$(cat /sys/fs/cgroup/*.slice/shoal-$one.scope/cpu.weight)]"

	two=$(shoal run -d --runtime $rt busybox:latest sh -c "until [ -e /go ]; do sleep 1; done; $waste")
	check "$rt: two containers share a shim" "$shim" shim_of "$two"
	shoal update -m 20m --memory-swap 20m "$two" >/dev/null
	check "$rt: a limit is added" 20971520 cgroup "$two" memory.max
	shoal exec "$two" touch /go
	check "$rt: an OOM kill in a shared shim" "$rt exited 137 true" state "$two"
	check "$rt: leaves no unit, cgroup or mount" "[]" remains "$two"
	check "$rt: nor a watch in the shim" "$before" watches "$shim"

	# A start needs the name of the scope, which systemd has to free first.
	brief=$(shoal create --runtime $rt busybox:latest true)
	for round in 1 2 3 4 5; do must shoal start --attach "$brief"; done
	check "$rt: a short container starts again at once" "$rt exited 0 false" state "$brief"
	check "$rt: and its scope ends by itself" "[]" remains "$brief"
	shoal rm "$brief" >/dev/null

	systemctl kill --kill-whom=main -s KILL shoal
	check "$rt: its neighbor outlives that and a killed daemon" alive shoal exec "$one" echo alive
	shoal pause "$one" >/dev/null
	check "$rt: pause" 1 cgroup "$one" cgroup.freeze
	kill -9 "$shim"
	check "$rt: a dead shim ends its container" "$rt exited 137 false" state "$one"
	check "$rt: and leaves nothing" "[]" remains "$one"
	shoal rm "$one" "$two" >/dev/null
done

# crun's limits are on the unit, and on a cgroup below it.
limits() {
	systemctl daemon-reload
	for group in .. .; do
		for file in memory.max cpu.max pids.max; do cgroup limited $group/$file; done
	done | xargs
}
must shoal run -d --name limited -m 64m --memory-swap 96m --cpu-quota 50000 --cpu-period 100000 --pids-limit 30 \
	busybox:latest sleep 100000
check "crun takes a container with limits" "crun running" state limited
check "and sets them" "30 67108864 50000 100000 30" limits
check "that of swap too" 33554432 cgroup limited memory.swap.max
check "the statistics know them" "/ 64MiB" shoal stats --no-stream limited
must shoal update -m 80m --cpu-quota 70000 --pids-limit 40 limited
check "they are raised" "83886080 70000 100000 40 83886080 70000 100000 40" limits
must shoal update --cpu-quota -1 --pids-limit -1 limited
check "and lifted" "83886080 max 100000 max 83886080 max 100000 max" limits
must shoal update --cpu-shares 512 limited
must shoal restart -t 0 limited
check "runc takes a container with shares" "runc running" state limited
shoal rm -f limited >/dev/null
