# Shared shims and both runtimes, on cgroup v2 under systemd. checks.sh sources this.
shim_of() { ps -o ppid= -p "$(pid_of "$1")" | tr -d ' '; }
state() { shoal inspect "$1" --format '{{.HostConfig.Runtime}} {{.State.Status}} {{.State.ExitCode}} {{.State.OOMKilled}}'; }
watches() { echo "[$(ls -l "/proc/$1/fd" | grep -c inotify)]"; }
remains() { echo "[$(find /sys/fs/cgroup -name "*$1*"; systemctl list-units --all --no-legend "*$1*"; grep "$1" /proc/mounts)]"; }

check "crun is installed (if not, remove bin/debian)" "crun version" crun --version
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

	systemctl kill --kill-whom=main -s KILL shoal
	check "$rt: its neighbor outlives that and a killed daemon" alive shoal exec "$one" echo alive
	shoal pause "$one" >/dev/null
	check "$rt: pause" 1 cgroup "$one" cgroup.freeze
	kill -9 "$shim"
	check "$rt: a dead shim ends its container" "$rt exited 137 false" state "$one"
	check "$rt: and leaves nothing" "[]" remains "$one"
	shoal rm "$one" "$two" >/dev/null
done

shoal run -d --name limited --runtime crun -m 64m busybox:latest sleep 100000 >/dev/null
check "runc takes a container with limits" "runc running" state limited
shoal rm -f limited >/dev/null
