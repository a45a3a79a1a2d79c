package manager

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/test/freeport"
)

// switchScene is what the nodes of a test do when they are asked about a step.
type switchScene struct {
	store   *store.Store
	endTerm func()
	began   time.Time
}

func (s switchScene) addNode(name string) error {
	n := &cluster.Node{Level: cluster.Level}
	n.ID, n.Description.Hostname = name, name
	_, err := s.store.Update(context.Background(), func(tx *store.Tx) error {
		if _, exists := store.Get[*cluster.Node](tx.Snapshot, name); !exists {
			tx.Write(store.Create(n))
		}
		return nil
	})
	return err
}

func TestSwitchRunner(t *testing.T) {
	silent := errdefs.ErrUnavailable.WithMessage("no link")
	for name, tt := range map[string]struct {
		at      cluster.SwitchStep // the step at which node b acts
		act     func(switchScene) error
		closed  string // the node whose tunnels fail
		label   string
		failure string
	}{
		"all is well":    {label: "true"},
		"a port is shut": {closed: "b", failure: "a, b: shut"},
		"a node refuses": {
			at:      cluster.SwitchShrinking,
			act:     func(switchScene) error { return errdefs.ErrFailedPrecondition.WithMessage("no room") },
			failure: "node b: no room",
		},
		"a node falls silent": {
			at:      cluster.SwitchShrinking,
			act:     func(switchScene) error { return silent },
			failure: "node b: no link",
		},
		"a node falls silent too late": {
			at:      cluster.SwitchReplacing,
			act:     func(switchScene) error { return silent },
			label:   "true",
			failure: "node b: no link",
		},
		"a daemon restarts": {
			at: cluster.SwitchReplacing,
			act: func(s switchScene) error {
				if time.Since(s.began) < 10*time.Second {
					return silent
				}
				return nil
			},
			label: "true",
		},
		"the leader changes": {
			at:    cluster.SwitchShrinking,
			act:   func(s switchScene) error { s.endTerm(); return nil },
			label: "true",
		},
		"a node with a shut port joins": {
			at:      cluster.SwitchShrinking,
			act:     func(s switchScene) error { return s.addNode("c") },
			closed:  "c",
			failure: "a, c: shut",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				firstTerm, endTerm := context.WithCancel(t.Context())
				defer endTerm()

				scene := switchScene{newSwitchingStore(t), endTerm, time.Now()}
				for _, term := range []context.Context{firstTerm, t.Context()} {
					r := &switchRunner{store: scene.store}
					r.checkNode = func(_ context.Context, id string, step cluster.SwitchStep) error {
						if id == "b" && step == tt.at {
							return tt.act(scene)
						}
						return nil
					}
					r.checkTunnels = func(_ context.Context, ids []string) []shoalapi.Tunnel {
						tunnel := shoalapi.Tunnel{From: "a", To: tt.closed, Found: "shut"}
						if slices.Contains(ids, tt.closed) {
							tunnel.Status = shoalapi.TunnelBroken
						}
						return []shoalapi.Tunnel{tunnel}
					}

					ctx, cancel := context.WithTimeout(term, time.Hour)
					r.run(ctx)
					cancel()
				}

				snap := scene.store.Snapshot()
				e, label := control.DescribeEncryption(snap), snap.Swarm().Spec.Labels[cluster.LabelEncrypt]
				isPlain, failure := len(e.Plain) > 0, strings.Join(e.Failures, "")
				if e.Step != 0 || label != tt.label || isPlain == e.Encrypts || failure != tt.failure {
					t.Errorf("got the label %q and %+v, want %q and %q", label, e, tt.label, tt.failure)
				}
			})
		})
	}
}

func TestUntestedTunnelStopsASwitch(t *testing.T) {
	r := &switchRunner{store: newSwitchingStore(t), tested: map[string]bool{}}
	r.checkTunnels = func(context.Context, []string) []shoalapi.Tunnel {
		return []shoalapi.Tunnel{{From: "a", To: "b", Status: shoalapi.TunnelUntested}}
	}

	if failures := r.testTunnels(t.Context()); len(failures) != 1 || r.tested["a"] {
		t.Errorf("got %q and the tested nodes %v, want a failure and none", failures, r.tested)
	}
}

func TestNewEncryptedSwarmHasNoPlainNetwork(t *testing.T) {
	ca, err := pki.NewAuthority(time.Now().Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	m := startManager(t, newConfig(t, ca, "m1", freeport.Address(t)))
	seed := SwarmSeed{Authority: ca, IngressSubnet: netip.MustParsePrefix("10.255.0.0/16")}
	control.DecideEncryption(&seed.Request.Spec, true)
	if err := m.Bootstrap(t.Context(), seed); err != nil {
		t.Fatal(err)
	}

	snap := m.store.Snapshot()
	if e := control.DescribeEncryption(snap); !e.Encrypts || len(e.Plain) > 0 {
		t.Errorf("got %+v at level %d, want no plain network at level 4", e, snap.Swarm().Level)
	}
}

// newSwitchingStore returns a swarm of the nodes a and b at the beginning of a switch.
func newSwitchingStore(t *testing.T) *store.Store {
	s := store.New()
	store.NewLocal(s)
	sw := &cluster.Swarm{Switch: cluster.Switch{Step: cluster.SwitchTesting}}
	sw.Spec.Labels = map[string]string{cluster.LabelEncrypt: cluster.EncryptPreparing}
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(sw))
		tx.Write(store.Create(control.NewIngress(netip.MustParsePrefix("10.255.0.0/16"), "swarm")))
		return nil
	})
	if err := errors.Join(err, switchScene{store: s}.addNode("a"), switchScene{store: s}.addNode("b")); err != nil {
		t.Fatal(err)
	}
	return s
}
