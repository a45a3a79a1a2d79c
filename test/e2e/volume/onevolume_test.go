package volume_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

func TestReplicasShareFilesAndADatabaseKeepsItsAddress(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	const file = idleService + `
services:
  db:
    <<: *idle
    command: sh -c 'echo %d >/data/index.html; exec httpd -f -h /data'
    volumes: [data:/data]
  web: {<<: *idle, volumes: [uploads:/up], deploy: {<<: *quick, replicas: 2}}
  worker: {<<: *idle, volumes: [uploads:/up]}
  client: {<<: *idle, deploy: {<<: *quick, replicas: 3, placement: {max_replicas_per_node: 1}}}
volumes: {data: {}, uploads: {}}
`
	f := tl.NewFolder()
	f.Write("compose.yaml", fmt.Sprintf(file, 1))
	plan, err := e2e.MixedSwarm{TestLab: tl}.TryClient(filepath.Join(tl.Root, "bin"), 1,
		"deploy", "--dry-run", "-p", "shop", "-f", filepath.Join(f.WorkDir, "compose.yaml"))
	tl.Check(err)
	wantText(f, plan, "its replicas share volume shop_uploads", "shop_uploads with web", "destroys a database")

	f.Deploy(fmt.Sprintf(file, 1))
	tl.WaitOutput(1, "photo", "exec", "shop_web.2", "sh", "-c", "echo photo | tee /up/f")
	waitFrom(f, "web", "photo", "cat /up/f")
	waitFrom(f, "worker", "photo", "cat /up/f")

	addr := strings.TrimSpace(tl.CLI(1, "exec", "shop_db.1", "hostname", "-i"))
	check := func(version string) {
		t.Helper()
		waitFrom(f, "db", addr, "hostname -i")
		waitFrom(f, "db", version, "timeout 2 wget -qO- db")
		for slot := 1; slot <= 3; slot++ { // from every node
			script := fmt.Sprintf("ping -c1 -W1 db | grep -qF '(%s)' && timeout 2 wget -qO- db", addr)
			tl.WaitOutput(1, version, "exec", fmt.Sprint("shop_client.", slot), "sh", "-c", script)
		}
	}
	check("1")

	f.Deploy(fmt.Sprintf(file, 2))
	check("2")

	for _, node := range []string{"node1", "node2"} {
		if nodeOf(f, "db") != node {
			tl.CLI(1, "volume", "move", "shop_data", node)
			check("2")
		}
	}

	// The old container keeps running behind the partition. The data that the last move has left on node1 takes over.
	waitFrom(f, "db", "stale", "echo stale | tee /data/index.html")
	tl.Check(tl.Cut(t.Context(), 2))
	tl.WaitNodeStatus(1, 2, "Down", time.Minute)
	tl.CLI(1, "volume", "recover", "-y", "shop_data")
	waitFrom(f, "db", addr, "hostname -i")
	tl.WaitFor(time.Minute, "the recovered database from node3", func(ctx context.Context) error {
		id, _ := tl.Shoal(ctx, 3, "ps", "-q", "-f", "name=shop_client")
		_, err := tl.Shoal(ctx, 3, "exec", strings.TrimSpace(id), "sh", "-c", "timeout 2 wget -qO- db | grep -x 2")
		return err
	})

	tl.Check(tl.Heal(t.Context(), 2))
	tl.WaitNodeStatus(1, 2, "Ready", time.Minute)
	check("2")
}
