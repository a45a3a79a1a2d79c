package node

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func (d *testDaemon) localSwarmInfo() swarm.Info {
	d.t.Helper()
	var info struct{ Swarm swarm.Info }
	if err := json.Unmarshal([]byte(d.mustRequest("GET", "/info", nil)), &info); err != nil {
		d.t.Fatal(err)
	}
	return info.Swarm
}

func TestPowerCutDuringJoinAndLeave(t *testing.T) {
	leader := newTestDaemon(t)
	defer leader.stop()

	leader.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: leader.addr, AdvertiseAddr: leader.addr})
	var s swarm.Swarm
	if err := json.Unmarshal([]byte(leader.mustRequest("GET", "/swarm", nil)), &s); err != nil {
		t.Fatal(err)
	}

	root := t.TempDir()
	disk := durabletest.Watch(t, root)
	d := newTestDaemonIn(t, root, nil)
	d.mustRequest("POST", "/swarm/join", swarm.JoinRequest{
		ListenAddr:    d.addr,
		AdvertiseAddr: d.addr,
		RemoteAddrs:   []string{leader.addr},
		JoinToken:     s.JoinTokens.Worker,
	})
	joined := disk.Cut()
	d.mustRequest("POST", "/swarm/leave", nil)
	left := disk.Cut()
	d.stop()

	for _, dir := range append(disk.AllCuts(), joined, left) {
		d := newTestDaemonIn(t, dir, nil)
		info := d.localSwarmInfo()
		d.stop()
		if info.LocalNodeState == swarm.LocalNodeStateError || dir == joined && info.NodeID == "" ||
			dir == left && info.NodeID != "" {
			t.Errorf("after a cut: %+v", info)
		}
	}
}

func TestDamagedFileCostsTheMembership(t *testing.T) {
	for _, name := range []string{"state.json", "node.pem", "root.pem"} {
		for _, bad := range durabletest.BadRecords() {
			root := t.TempDir()
			dir := filepath.Join(root, "swarm")
			if err := os.CopyFS(dir, os.DirFS("testdata/format-1")); err != nil {
				t.Fatal(err)
			}

			if err := os.WriteFile(filepath.Join(dir, name), []byte(bad), 0o600); err != nil {
				t.Fatal(err)
			}

			d := newTestDaemonIn(t, root, nil)
			info := d.localSwarmInfo()
			if info.LocalNodeState != swarm.LocalNodeStateError ||
				!strings.Contains(info.Error, filepath.Join(dir, name)) {
				t.Errorf("%q in %s: %+v", bad, name, info)
			}

			d.mustRequest("POST", "/swarm/leave?force=1", nil)
			d.stop()
		}
	}
}

// storeProbe gives a test access to a manager's store.
type storeProbe struct{ store atomic.Pointer[store.Store] }

func (*storeProbe) BeforeWrite(consensus.DiskWrite) error        { return nil }
func (*storeProbe) AfterWrite(consensus.DiskWrite)               {}
func (*storeProbe) Restored(*store.Store)                        {}
func (p *storeProbe) Applied(s *store.Store, _ uint64, _ []byte) { p.store.Store(s) }

func TestUnreadableEntrySuspendsTheManager(t *testing.T) {
	var probe storeProbe
	d := newTestDaemonIn(t, t.TempDir(), &probe)
	defer d.stop()

	d.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: d.addr, AdvertiseAddr: d.addr})
	probe.store.Load().Apply(99, []byte("from a later version"))
	waitUntil(t, "info names the entry", func() bool {
		return strings.Contains(d.localSwarmInfo().Error, "takes no part in the swarm: entry 99")
	})
	d.mustRequest("POST", "/swarm/leave?force=1", nil)
}
