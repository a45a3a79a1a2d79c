# Metrics from cgroup v2, and kept logs. Sourced by checks.sh, which has created a swarm and set metrics-addr.

# measured NAME LABELS says whether that metric is above zero.
measured() { curl -s 127.0.0.1:9323/metrics | grep "^shoal_$1.*$2" | awk '{ print ($NF > 0 ? "counted" : $0) }'; }

must shoal service create --quiet --detach --name busy --limit-memory 64m --limit-cpu 0.2 --stop-signal KILL \
	busybox:latest sh -c 'echo last words; dd if=/dev/zero of=/file bs=1M count=8 conv=fsync; exec sleep 100000'
for metric in cpu_seconds cpu_periods memory_working_set memory_cache processes disk_written; do
	check "a task's $metric" counted measured task_$metric 'service="busy"'
done
for metric in cpu_seconds memory_available disk_written; do
	check "the node's $metric" counted measured node_$metric ''
done
check "the history has the task" busy.1 shoal top --since 1h busy

must shoal service create --quiet --detach --name eater --restart-condition none --limit-memory 20m busybox:latest sh -c "$waste"
check "a task that the kernel killed says so" "OOM killed" shoal service ps eater --no-trunc --format '{{.Error}}'
check "and so does the history" "eater.1 on debian was killed" shoal top --since 1h

must shoal service rm busy eater
check "the tasks are removed" "[]" sh -c 'echo "[$(shoal ps -aq --filter name=busy)]"'
check "their logs are kept" "last words" shoal logs --swarm service:busy
