package node

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/durable"
)

func TestStateIsKeptAndDamageIsNamed(t *testing.T) {
	dir := t.TempDir()
	if s, err := loadState(dir); s != nil || err != nil {
		t.Fatal(s, err)
	}

	want := &state{
		SwarmID:       "s",
		NodeID:        "n",
		Role:          swarm.NodeRoleManager,
		ListenAddr:    "0.0.0.0:2377",
		AdvertiseAddr: "198.18.0.1:2377",
		DataPathAddr:  netip.MustParseAddr("198.18.1.1"),
		DataPathPort:  4789,
		Managers:      []swarm.Peer{{NodeID: "n", Addr: "198.18.0.1:2377"}},
		RaftKey:       newRaftKey(),
		Bootstrap:     true,
	}
	if err := want.save(dir); err != nil {
		t.Fatal(err)
	}

	got, err := loadState(dir)
	if err != nil {
		t.Fatal(err)
	}

	if d := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}), cmpopts.IgnoreUnexported(state{})); d != "" {
		t.Error(d)
	}

	if err := durable.WriteFile(statePath(dir), []byte(`{"SwarmID": "s`)); err != nil {
		t.Fatal(err)
	}

	if _, err := loadState(dir); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, "state.json")) {
		t.Errorf("damage is not named: %v", err)
	}
}
