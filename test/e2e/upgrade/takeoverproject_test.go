package upgrade_test

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

//go:embed testdata/takeoverproject.yaml
var takeoverProject []byte

// TestTakeoverOfAProject moves a project of the real Compose and some single containers, on a host without a Docker
// swarm.
func TestTakeoverOfAProject(t *testing.T) {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true})
	tl.NeedSoftware()
	if _, err := os.Stat(filepath.Join(tl.Root, "bin", "clients", "compose")); err != nil {
		need.Missing(t, "no Compose: run make clients")
	}

	lt := tl.BootWithoutIPv6(1, 1)
	for name, socket := range map[string]string{"docker1": lt.Host(1).DockerSocket(), "shoal": lt.Host(1).Socket} {
		lt.WriteFile("compose-"+name, fmt.Appendf(nil, "#!/bin/sh\ncd blog\n"+
			"DOCKER_BUILDKIT=0 DOCKER_HOST=unix://%s exec \"$ROOT/bin/clients/compose\" \"$@\"\n", socket))
	}

	lt.WriteFile("blog/compose.yaml", takeoverProject)
	lt.WriteFile("blog/password", []byte("word"))
	lt.WriteFile("blog/Dockerfile", []byte("FROM busybox\nCOPY compose.yaml /site/index.html\n"))
	lt.Run("docker1 swarm leave --force && compose-docker1 --progress quiet up -d")
	lt.Run("shoal up root@198.18.0.1")
	checkProjectRuns(lt, "docker1", "shoal")

	lt.Run("shoal takeover --yes --project blog", "To go back: shoal takeover --undo --project blog")
	checkProjectRuns(lt, "shoal", "docker1")
	lt.Check(lt.StopDocker(t.Context(), 1))
	lt.Check(lt.StartDocker(t.Context(), 1))
	checkProjectRuns(lt, "shoal", "docker1")
	checkComposeChangesNothing(lt, "shoal")

	lt.Run("compose-shoal up -d --scale once=2")
	lt.Expect(1, "shoal takeover --undo --yes --project blog", "blog-once-2", "has joined blog")
	lt.Run("shoal rm -f blog-once-2 && docker1 network prune -f && shoal takeover --undo --yes --project blog")
	checkProjectRuns(lt, "docker1", "shoal")
	checkComposeChangesNothing(lt, "docker1")
	lt.Run(`test -z "$(shoal ps -aq)"`)

	lt.Run("shoal takeover --yes --project blog")
	checkProjectRuns(lt, "shoal", "docker1")
	lt.Run("docker1 system prune -af --volumes && shoal takeover --undo --yes --project blog")
	checkProjectRuns(lt, "docker1", "shoal")
	checkComposeChangesNothing(lt, "docker1")

	checkSingleContainers(lt)

	lt.WriteFile("blog/inline.yaml", []byte(`{name: inline, configs: {c: {content: a}},
services: {app: {image: busybox, command: sleep 1000, configs: [{source: c, target: /run/app.conf}]}}}`))
	lt.Run("compose-docker1 -f inline.yaml up -d")
	lt.Expect(1, "shoal takeover --yes --project inline", "LOSS", "/run/app.conf")
}

// checkProjectRuns fails unless one client's daemon alone runs blog, with every row that was ever confirmed.
func checkProjectRuns(lt e2e.Laptop, client, other string) {
	lt.T.Helper()
	await(lt, "the writer goes on in "+client, "touch confirmed && "+client+
		" exec blog-sidecar-1 cat /notes/confirmed >now && test $(wc -l <now) -gt $(($(wc -l <confirmed) + 2))")
	lt.Run(`head -n $(wc -l <confirmed) now | cmp - confirmed && mv now confirmed &&
		test -z "$(sort confirmed | uniq -d)" &&
		` + client + ` exec blog-db-1 psql -U postgres -Atc 'select n from t' >rows &&
		! grep -vxFf rows confirmed && wc -l confirmed`)

	lt.Run("curl -fsm5 198.18.0.1:8080 | grep name: && " + client + " exec blog-sidecar-1 wget -qO/dev/null localhost")
	lt.Run(client+" inspect -f '{{.HostConfig.RestartPolicy}}' blog-db-1 blog-web-1", "{always 0}", "{on-failure 3}")
	lt.Run(`test -z "$(` + other + ` ps -q)"`)
}

// checkComposeChangesNothing leaves out the sidecar, whose hash in Compose includes the IDs of other containers.
func checkComposeChangesNothing(lt e2e.Laptop, client string) {
	lt.T.Helper()
	list := client + " inspect -f '{{.Id}} {{.State.StartedAt}}' blog-db-1 blog-writer-1 blog-web-1"
	before := lt.Run(list)
	lt.Run("compose-" + client + " up -d >up 2>&1; cat up; grep -q Running up && " +
		"! grep -v sidecar up | grep -i 'creat\\|warn\\|build\\|pull'")
	if after := lt.Run(list); after != before {
		lt.T.Errorf("after compose up, the containers are\n%s\nwant\n%s", after, before)
	}
}

func checkSingleContainers(lt e2e.Laptop) {
	const run = "docker1 run -d --stop-signal KILL --name "
	lt.Run(run + "cache -v /kept -p 127.0.0.1:81:80 busybox sh -c 'date >>/kept/starts && httpd -f -h /kept' &&" +
		run + "user --link cache:store --pid container:cache busybox sleep 1000 &&" +
		run + "brief --rm busybox sleep 1000 && docker1 exec user touch /own &&" +
		"docker1 network create --subnet 10.77.0.0/24 fixed && " +
		run + "pinned --network fixed --ip 10.77.0.5 busybox sleep 1000")

	lt.Expect(1, "shoal takeover --yes --container brief --container pinned", "with --rm", "a fixed address")
	lt.Expect(1, "shoal takeover --yes --container cache", "cache and user", "/own", "add --force")
	lt.Run("shoal takeover --yes --force --container cache")
	lt.Run("test $(shoal exec user wget -qO- store/starts | wc -l) = 2")
	lt.Run("shoal takeover --undo --yes --container user")
	lt.Run("test $(docker1 exec user wget -qO- store/starts | wc -l) = 3 && docker1 exec user ls /own")
}
