# shoal deploy, the cap of its builds, and the one-off commands. checks.sh sources this last: the machine is a swarm
# whose only service is web, and has built nothing since its boot.
cap=/sys/fs/cgroup/shoal.slice/build
deploy() { must shoal deploy --timeout 2m; }
dockerfile() { printf '%s\n' 'FROM busybox' 'COPY index.html /site/' "$@" >Dockerfile; }
limits() { echo "[$(cd $cap && cat memory.max memory.swap.max cpu.max cpu.weight pids.max | xargs)]"; }
want_limits="[67108864 0 150000 100000 10 8192]"

must shoal service rm web
check "no container is left" "[]" sh -c 'echo "[$(shoal ps -aq)]"'
echo '{"builder": {"memory": "64MB", "cpus": 1.5}}' >/etc/shoal/daemon.json
must systemctl restart shoal
check "the swarm is back" Leader shoal node ls

mkdir /root/shop && cd /root/shop || exit 1
echo built >index.html
echo copied >motd
echo hush >password

# Before its first step, a build may pull for minutes. Meanwhile systemd takes back the controllers that it does not
# need itself.
dockerfile
echo 'services: {web: {build: ., deploy: {replicas: 0}}}' >compose.yaml
deploy
check "a build sets the cap" "$want_limits" limits
systemctl daemon-reload
check "which outlasts a reload of systemd, in a slice without containers" "$want_limits" limits

cat >compose.yaml <<'YAML'
services:
  web:
    build: .
    command: httpd -f -p 127.0.0.1:8080 -h /site
    user: "7"
    stop_signal: SIGKILL
    volumes: ["./motd:/site/motd:ro", "data:/tmp"]
    secrets: [{source: password, target: "env:PASSWORD"}]
    pre_start: [{command: [sh, -c, "echo migrated with $$PASSWORD >/tmp/state"]}]
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
secrets: {password: {file: password}}
YAML
# The step waits until the checks end its sleep.
dockerfile 'RUN sleep 654; cat /proc/self/attr/current >/site/profile'
step_cgroup() { cat "/proc/$(pgrep -fx 'sleep 654')/cgroup"; }
shoal deploy --timeout 2m >/tmp/deploy.log 2>&1 &
check "a step runs below the cap" 0::/shoal.slice/build/ step_cgroup
must shoal run --rm busybox true
systemctl daemon-reload
check "also after a container's end and a reload" 0::/shoal.slice/build/ step_cgroup
check "with the same limits" "$want_limits" limits
kill "$(pgrep -fx 'sleep 654')"
wait $! || { echo "FAILED: shoal deploy: $(cat /tmp/deploy.log)"; exit 1; }
check "the folder is deployed" "is live" cat /tmp/deploy.log
check "its pre_start step had the secret" "migrated with hush" shoal exec shop_web.1 cat /tmp/state
check "and so has an exec" PASSWORD=hush shoal exec shop_web.1 env
check "the task runs with the default runtime" "crun running" shoal inspect "$(shoal ps -q)" \
	--format '{{.HostConfig.Runtime}} {{.State.Status}}'

check "a one-off command" "hush copied docker-default (enforce)" \
	shoal service run shop_web sh -c 'echo $PASSWORD $(cat /site/motd /proc/self/attr/current)'
shoal port-forward shop_web 8080 >/dev/null 2>&1 &
check "a forwarded port serves the build's file and the ./ file" "built copied docker-default (enforce)" \
	sh -c 'curl -sm 5 "127.0.0.1:8080/{index.html,motd,profile}" | xargs'
kill $!
check "debug reads the files of another user's task" copied shoal debug shop_web.1 cat /proc/1/root/site/motd
check "and may trace it, under AppArmor" "docker-default (enforce)" \
	shoal debug shop_web.1 sh -c ': </proc/1/mem && cat /proc/self/attr/current'
must shoal swarm update --allow-privileged
must shoal service create --quiet --detach --name free --label shoal.privileged=true --stop-signal KILL \
	busybox sleep 100000
check "debug reads the files of a task without a profile" root:x:0 shoal debug free cat /proc/1/root/etc/passwd
must shoal service rm free

dockerfile "RUN $waste"
too_much="the build needs more memory than the node's limit of 64MiB"
deploy_unwrapped() { shoal deploy 2>&1 | tr -s '\n ' ' '; }
check "a step past the cap fails" "$too_much" deploy_unwrapped
systemctl daemon-reload
must systemctl restart shoal
check "also after a reload of systemd and a restart" "$too_much" deploy_unwrapped
dockerfile 'RUN exit 3'
check "the next failure is its own" "exit code 3" deploy_unwrapped
check "no step's cgroup is left" "[]" sh -c "echo [\$(find $cap -mindepth 2 -type d)]"
check "and the task has run on" "shop_web 1/1" shoal service ls --format '{{.Name}} {{.Replicas}}'
