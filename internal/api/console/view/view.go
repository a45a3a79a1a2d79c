// Package view derives what the console's pages show from the swarm's records. It is pure.
//
// It decides what needs a person. Each view leaves out what its reader may not see.
package view

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/usage"
)

// Swarm holds what a manager knows at one moment. It is safe for concurrent use, and must not be modified.
type Swarm struct {
	Records *store.Snapshot
	Now     time.Time
	Leader  string                   // a node's ID, or "" if there is none
	Reports map[string]*usage.Report // the latest, by node ID
	// Requests is what the edges have counted in the [usage.RecentWindow].
	Requests usage.RequestSums
	// Balancer is the host name of the load balancer that the cloud has told this manager, if any.
	Balancer string
	// NoLeaderSince is zero while there is a leader.
	NoLeaderSince time.Time

	countOnce sync.Once
	census    census
	locksOnce sync.Once
	locks     []shoalapi.Lock
}

// Reader builds views for one person.
type Reader struct {
	*Swarm
	Person roles.Person
	// Allowed returns those of the actions that the person may take in a stack.
	Allowed func(stack string, actions ...string) []string
}

func (r Reader) sees(stack string) bool { return r.Person.May(roles.See, stack) }

func notFound(kind, name string) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s %s not found", kind, name))
}

func stackOf(s *cluster.Service) string { return s.Spec.Labels[cluster.LabelStack] }

// FindService returns the service with this name or ID. One that the person may not see is not found.
func (r Reader) FindService(ref string) (*cluster.Service, error) {
	s, ok := store.Get[*cluster.Service](r.Records, ref)
	if !ok {
		s, ok = r.Records.ServiceByName(ref)
	}
	if !ok || !r.sees(stackOf(s)) {
		return nil, notFound("service", ref)
	}
	return s, nil
}

// FindNode returns the node with this ID or unique name.
func (r Reader) FindNode(ref string) (*cluster.Node, error) {
	if err := r.Person.Check(roles.See, ""); err != nil {
		return nil, err
	}
	if n, ok := store.Get[*cluster.Node](r.Records, ref); ok {
		return n, nil
	}

	var found *cluster.Node
	for n := range store.List[*cluster.Node](r.Records) {
		if n.Description.Hostname != ref {
			continue
		}
		if found != nil {
			return nil, errdefs.ErrInvalidArgument.WithMessage("several nodes are named " + ref + ": give an ID")
		}
		found = n
	}

	if found == nil {
		return nil, notFound("node", ref)
	}
	return found, nil
}

// sumUsage returns the measurements by the ID of a node or service. It leaves out the last report of a dead node.
func (s *Swarm) sumUsage() map[string]usage.Row {
	rows, sums := map[string]usage.Row{}, usage.Sums{}
	for id, report := range s.Reports {
		if n, ok := store.Get[*cluster.Node](s.Records, id); !ok || n.Status.State == swarm.NodeStateDown {
			continue
		}

		rows[id] = report.Node
		for service, part := range report.Services {
			sums.Add(service, part)
		}
	}

	maps.Copy(rows, sums.Rows())
	return rows
}

func (s *Swarm) nodeLimits(id string) usage.Limits {
	if report := s.Reports[id]; report != nil && report.Limits != nil {
		return *report.Limits
	}
	return usage.Limits{}
}

func (c *census) loadOf(id string) wire.Load {
	row, ok := c.usage[id]
	known := func(v usage.Value) *usage.Value {
		if !ok || !v.Known() {
			return nil
		}
		return &v
	}
	return wire.Load{CPU: known(row[usage.CPU]), Memory: known(row[usage.Memory]), Disk: known(row[usage.Disk])}
}

func withoutDigest(image string) string {
	name, _, _ := strings.Cut(image, "@")
	return name
}
