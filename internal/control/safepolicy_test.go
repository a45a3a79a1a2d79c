package control_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/lib/reach"
)

func TestSafePolicyUsesWorkersIfThereAreAny(t *testing.T) {
	nodes := make([]swarm.Node, 2)
	nodes[0].Spec.Role, nodes[0].Description.Resources.MemoryBytes = swarm.NodeRoleManager, 1<<30
	nodes[1].Spec.Role, nodes[1].Description.Resources.MemoryBytes = swarm.NodeRoleWorker, 16<<30

	if got := cluster.SafePolicy("shop", nodes[:1]); got.Constraints != nil || got.Total.MemoryBytes != 4<<30 {
		t.Errorf("one server: got %+v, want no constraint and the smallest quota", got)
	}

	got := cluster.SafePolicy("shop", nodes)
	if !slices.Equal(got.Constraints, []string{"node.role==worker"}) || got.Total.MemoryBytes != 16<<30 {
		t.Errorf("with a worker: got %+v, want only the worker and its memory", got)
	}
}

// The firewall's rule for "public" accepts no address in [reach.NonPublicSubnets].
func TestSafePolicyExcludesMetadataServices(t *testing.T) {
	service := policy.Fill(new(cluster.SafePolicy("shop", nil)), swarm.ServiceSpec{})
	egress, err := cluster.EgressOf(service.Labels)
	if err != nil || egress.String() != "public" {
		t.Fatalf("got the egress %s and %v, want public alone", egress, err)
	}

	for _, address := range []string{"169.254.169.254", "fd00:ec2::254", "168.63.129.16", "100.100.100.200"} {
		excludes := func(p netip.Prefix) bool { return p.Contains(netip.MustParseAddr(address)) }
		if !slices.ContainsFunc(reach.NonPublicSubnets(), excludes) {
			t.Errorf("%s counts as public, want it excluded", address)
		}
	}
}

func TestWhichGrantsBringTheSafePolicy(t *testing.T) {
	const (
		unsaid = "unsaid"
		asked  = "asked"
		denied = "declined"
	)
	for _, c := range []struct{ roles, choice, want string }{
		{"operator:new viewer:other", unsaid, "[new]"},
		{"operator:new*", unsaid, "[new*]"},
		{"operator:new", denied, "[]"},
		{"operator", unsaid, "[]"},
		{"previewer:new", unsaid, "[]"},
		{"previewer:new", asked, "[new--*]"},
		{"operator:running", unsaid, "[]"},
		{"operator:run*", unsaid, "[]"},
		{"operator:running", asked, "[running]"},
		{"operator:removed", unsaid, "[]"},
		{"operator:declined", unsaid, "[]"},
		{"operator:followed", unsaid, "[]"},
		{"operator:limited", asked, "[]"},
		{"operator:lim*", unsaid, "[]"},
		{"operator:lim*", asked, "overlaps with policy limited"},
		{"operator", asked, "such as operator:shop"},
		{"viewer", asked, "such as operator:shop"},
	} {
		choice := map[string]*bool{asked: new(true), denied: new(false)}[c.choice]
		hash, granted := cluster.HashToken("key"), strings.Fields(c.roles)
		for _, name := range []string{"anna", "token:ci", "group:dev"} {
			w := newLeavers(t)
			running := &cluster.Service{}
			running.ID, running.Spec.Labels = "web", map[string]string{cluster.LabelStack: "running"}
			writeChanges(t, w.store, store.Create(running),
				store.Create(&cluster.Volume{ID: "data", Owners: []string{cluster.StackOwner("removed")}}),
				store.Create(&cluster.Account{ID: "ben", Grants: []cluster.Grant{"operator:declined", "operator"}}),
				store.Create(&cluster.Follow{ID: "followed"}),
				store.Create(&cluster.Policy{Spec: cluster.PolicySpec{Stacks: "limited"}}))

			var err error
			r := cluster.AccountRequest{Name: name, Roles: granted, Invitation: hash, SafePolicy: choice}
			switch name {
			case "anna":
				err = w.CreateUser(w.root, r)
			case "group:dev":
				err = w.GrantRoles(w.root, r)
			default:
				err = w.CreateToken(w.root, cluster.TokenRequest{
					Name: name, Roles: granted, SessionID: hash, Lifetime: time.Hour, SafePolicy: choice,
				})
			}

			created := []string{}
			for p := range store.List[*cluster.Policy](w.store.Snapshot()) {
				if p.Spec.Stacks != "limited" {
					created = append(created, p.Spec.Stacks)
				}
			}
			_, exists := store.Get[*cluster.Account](w.store.Snapshot(), name)
			got := fmt.Sprint(created)
			if err != nil && !exists {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("%s as %s, %s: got %s, want %s", name, c.roles, c.choice, got, c.want)
			}
		}
	}
}
