# The edge and shoal upgrade under systemd. Sourced by checks.sh, which has created a swarm with the service web.
site() { curl -sm 3 -H 'Host: web.test' 127.0.0.1; }
edges() { echo "[$(pidof shoal-edge)]"; }

must shoal edge enable --email ops@example.test --ca https://127.0.0.1:14000/dir # no site needs a certificate
must shoal service update --detach --label-add shoal.http=http://web.test web
check "the edge serves a site" hostname: site
edge=$(pidof shoal-edge)
must systemctl stop shoal
check "also while the unit is stopped" hostname: site
must systemctl start shoal
must shoal version # with Type=notify, the first try succeeds
check "the next daemon knows the site" 1/1 shoal edge ls
check "and adopts the edge" "[$edge]" edges
must systemctl restart shoal
check "the edge serves after a restart of the unit" hostname: site
check "as the same process" "[$edge]" edges

task=$(shoal ps -q --filter name=web)
container=$(pid_of "$task")
check "an upgrade to a broken daemon is undone" "is running again" shoal upgrade --from /share/broken --timeout 3m
must shoal upgrade --from /share/newer --timeout 3m
check "a good one stays" "version 9" shoal version --format 'version {{.Server.Version}}'
check "and keeps the container" "$container" pid_of "$task"
check "the old edge ends" no holds alive "$edge"
check "and the new one serves" hostname: site
