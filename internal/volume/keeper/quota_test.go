//go:build debian

package keeper

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
)

// These tests need a -keeper.dir with project quotas; see test/debian/volumes.sh.

// newLimitedSwarm returns a swarm whose volume has a quota of 4 MiB and was seeded from an image.
func newLimitedSwarm(t *testing.T) *testSwarm {
	s := newEmptySwarm(t)
	store := s.a.store
	_, err := store.Create(t.Context(), volumetypes.CreateRequest{
		Name:       "db",
		DriverOpts: map[string]string{"size": "4M"},
	})
	must(t, err)
	s.a.wantLimit()

	mounts, err := volume.PlanMounts(&container.Config{},
		&container.HostConfig{Binds: []string{"db:/v"}}, volume.Host{})
	points, claimErr := store.Claim(t.Context(), "c", mounts)
	image := t.TempDir()
	must(t, err, claimErr, os.MkdirAll(image+"/v/seeded", 0o755))
	must(t, store.Populate(t.Context(), "c", mounts, points, func(f func(string) error) error { return f(image) }))

	s.addVolume("db")
	s.a.wantLimit()
	return s
}

// wantLimit writes as another user, because ext4 lets the host's root exceed a quota.
func (n *testNode) wantLimit() {
	t := n.swarm.t
	t.Helper()
	f, err := os.Create(n.dir + "/db/_data/large")
	must(t, err)

	cmd := exec.Command("dd", "if=/dev/zero", "bs=64k", "count=128")
	cmd.Stdout = f
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1}}
	writeErr := cmd.Run()

	info, err := f.Stat()
	must(t, err, f.Truncate(0), f.Close(), os.Remove(f.Name()))
	if writeErr == nil || info.Size() < 3<<20 || info.Size() > 4<<20 {
		t.Fatalf("node %s took %d bytes: %v", n.cfg.NodeID, info.Size(), writeErr)
	}
}

func TestQuotaFollowsTheData(t *testing.T) {
	s := newLimitedSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.b.wantLimit()
	s.move(s.a, cluster.SourceHome)
	s.a.wantLimit()
}

func TestQuotaAfterARecovery(t *testing.T) {
	s := newLimitedSwarm(t)
	s.copyToB(time.Hour)
	s.move(s.b, cluster.SourceCopy)
	s.b.wantLimit()
}

func TestQuotaOnANodeWithout(t *testing.T) {
	s := newLimitedSwarm(t)
	s.b.dir = t.TempDir()
	s.b.start()
	s.copyToB(time.Hour)

	s.beginMove(s.b, cluster.SourceHome)
	s.b.waitReport("the move is refused", func(r report) bool { return strings.Contains(r.MoveErr, "prjquota") })
	s.move(s.b, cluster.SourceCopy)
	s.b.wantContent("db", "1")
}
