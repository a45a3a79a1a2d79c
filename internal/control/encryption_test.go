package control_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// switchRig is a plain swarm of one public node of this version, with the networks ingress and app.
type switchRig struct {
	*testing.T
	control *control.Control
	store   *store.Store
}

func newSwitchRig(t *testing.T) switchRig {
	c, s := controltest.New(t, nil)
	r := switchRig{t, c, s}
	r.changeNode(func(n *cluster.Node) {
		n.Level, n.DataPathAddr = cluster.Level, netip.MustParseAddr("203.0.113.1")
	})
	r.createNetwork(network.CreateRequest{Name: "app"})
	return r
}

func (r switchRig) write(fn func(*store.Tx)) {
	r.Helper()
	if _, err := r.store.Update(r.Context(), func(tx *store.Tx) error { fn(tx); return nil }); err != nil {
		r.Fatal(err)
	}
}

func (r switchRig) changeNode(change func(*cluster.Node)) {
	r.write(func(tx *store.Tx) {
		n, _ := store.Get[*cluster.Node](tx.Snapshot, "node1id")
		n = n.Clone().(*cluster.Node)
		change(n)
		tx.Write(store.PutBoth(n))
	})
}

func (r switchRig) createNetwork(req network.CreateRequest) {
	r.Helper()
	if _, err := r.control.CreateNetwork(r.Context(), req); err != nil {
		r.Fatal(err)
	}
}

// send updates the swarm with the label's value, or without the label for "".
func (r switchRig) send(value string) error {
	spec := swarm.Spec{}
	if value != "" {
		spec.Labels = map[string]string{cluster.LabelEncrypt: value}
	}
	return r.control.UpdateSwarm(r.Context(), r.store.Snapshot().Swarm().Version.Index, spec, control.RotateFlags{})
}

// play takes actions: "=VALUE" is an update, "ok" and "fail" end a step, and "+NAME" creates a network.
func (r switchRig) play(actions string) {
	r.Helper()
	for action := range strings.FieldsSeq(actions) {
		switch action[0] {
		case '=':
			if err := r.send(action[1:]); err != nil {
				r.Fatal(err)
			}
		case '+':
			r.createNetwork(network.CreateRequest{Name: action[1:]})
		case 'o':
			r.write(func(tx *store.Tx) { control.EndSwitchStep(tx, nil) })
		default:
			r.write(func(tx *store.Tx) { control.EndSwitchStep(tx, []string{"node1 fails"}) })
		}
	}
}

func TestStatesOfASwitch(t *testing.T) {
	const done = "=true ok ok ok "
	for _, tt := range []struct {
		actions, label string
		step           cluster.SwitchStep
		plain          string
	}{
		{"=", "", 0, "app ingress"},
		{"=0", "false", 0, "app ingress"},
		{"=true", "preparing", 1, "app ingress"},
		{"=preparing ok", "preparing", 2, "app ingress"},
		{"=true ok = =true =preparing", "preparing", 2, "app ingress"},
		{"=true ok +late ok", "true", 3, ""},
		{"=true fail", "", 0, "app ingress"},
		{"=false =true ok fail", "false", 0, "app ingress"},
		{"=true ok =false", "false", 0, "app ingress"},
		{"=true ok ok fail", "true", 0, ""},
		{"=true ok ok fail =preparing", "true", 3, ""},
		{"=true ok ok fail =true", "true", 0, ""},
		{done + "= +new", "true", 0, ""},
		{done + "=preparing", "true", 0, ""},
		{done + "=false +new", "false", 0, "new"},
		{done + "=false =true", "true", 0, ""},
	} {
		r := newSwitchRig(t)
		r.play(tt.actions)

		snap := r.store.Snapshot()
		e, label := control.DescribeEncryption(snap), snap.Swarm().Spec.Labels[cluster.LabelEncrypt]
		if label != tt.label || e.Step != tt.step || strings.Join(e.Plain, " ") != tt.plain {
			t.Errorf("%+v: got the label %q and %+v", tt, label, e)
		}
		if warned := len(e.Warnings()) > 0; warned != (tt.plain != "" || len(e.Failures) > 0) {
			t.Errorf("%s: the warnings are %q", tt.actions, e.Warnings())
		}
	}
}

func TestASwitchIsRefused(t *testing.T) {
	for want, change := range map[string]func(*cluster.Node){
		"node node1 is down":                 func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown },
		"node node1 cannot encrypt: no port": func(n *cluster.Node) { n.Encryption.Failure = "no port" },
	} {
		r := newSwitchRig(t)
		r.changeNode(change)
		before := r.store.Index()
		if err := r.send("true"); err == nil || !strings.Contains(err.Error(), want) || r.store.Index() != before {
			t.Errorf("got %v, want %q and no write", err, want)
		}
	}

	if err := newSwitchRig(t).send("yes"); err == nil || !strings.Contains(err.Error(), "takes true or false") {
		t.Errorf("a wrong value: %v", err)
	}
}

func TestNoNewNetworkOfAnEncryptedSwarmIsPlain(t *testing.T) {
	r := newSwitchRig(t)
	r.play("=true ok ok ok")
	if err := r.control.RemoveNetwork(t.Context(), "ingress", true); err != nil {
		t.Fatal(err)
	}

	r.createNetwork(network.CreateRequest{Name: "mesh", Ingress: true})
	r.createNetwork(network.CreateRequest{Name: "declined", Options: map[string]string{"encrypted": "false"}})
	if plain := control.DescribeEncryption(r.store.Snapshot()).Plain; len(plain) > 0 {
		t.Errorf("plain: %q", plain)
	}
}

// A network that is being created while the others are marked must conflict with that write, or it would stay plain.
func TestMarkingWritesTheClaimOfNewNetworks(t *testing.T) {
	r := newSwitchRig(t)
	r.play("=true ok")
	before, _ := store.Get[*cluster.Claim](r.store.Snapshot(), cluster.ClaimPools)

	r.play("ok")
	if after, _ := store.Get[*cluster.Claim](r.store.Snapshot(), cluster.ClaimPools); after == before {
		t.Errorf("the claim is still %+v", after)
	}
}

func TestDecideEncryption(t *testing.T) {
	for _, tt := range []struct {
		label    string
		isPublic bool
		want     string
	}{{"", false, ""}, {"", true, "true"}, {"false", true, "false"}, {"1", false, "true"}} {
		var spec swarm.Spec
		if tt.label != "" {
			spec.Labels = map[string]string{cluster.LabelEncrypt: tt.label}
		}

		on := control.DecideEncryption(&spec, tt.isPublic)
		if got := spec.Labels[cluster.LabelEncrypt]; got != tt.want || on != (got == "true") {
			t.Errorf("%+v: got %q and %v", tt, got, on)
		}
	}
}
