// Package fleet reaches the machines of a takeover, on each of which Docker and Shoal run.
//
// Every ready node gets a privileged container that runs the node's own client, with the machine's root as its root. It
// speaks HTTP over its standard streams, as the installer does. Requests for an [Op] are answered by a [Host], and all
// others go to the machine's dockerd. The container ends with its caller and keeps nothing, so a [Node] replaces it
// when the connection has broken. Its fixed name keeps two takeovers apart.
package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/lib/release"
)

// maxParallel limits the nodes that are worked on at a time.
const maxParallel = 16

// Side is one of the two systems.
type Side string

// The sides, as messages name them.
const (
	Docker Side = "Docker"
	Shoal  Side = "Shoal"
)

// Other returns the opposite side.
func (s Side) Other() Side {
	if s == Docker {
		return Shoal
	}

	return Docker
}

// Fleet is the two swarms and their machines.
type Fleet struct {
	// CLI leads to a manager of Shoal, for the routes that only package daemon calls.
	CLI command.Cli
	// Shoal is the API of that manager.
	Shoal client.APIClient
	// DockerManager is a node whose Docker manages its swarm. It is nil if no Docker is in a swarm.
	DockerManager *Node
	// Nodes holds the machines on which both run, sorted by name.
	Nodes []*Node
}

// Node is a machine on which both run. It is safe for concurrent use.
type Node struct {
	Facts

	// Name is its hostname in Shoal. No other node of the fleet has it.
	Name string
	// ID is its ID in Shoal.
	ID string
	// Addr is the IP address at which other nodes reach it.
	Addr string
	// Shoal and Docker are the Engine APIs of this machine.
	Shoal, Docker client.APIClient
	// Transport carries the calls of an [Op]. In tests, httppipe.NewTransport leads to a [Host].
	Transport http.RoundTripper

	close func(context.Context)
}

// Facts describes a machine's Docker, and where Shoal has its files.
type Facts struct {
	// DockerVersion is empty if no dockerd runs.
	DockerVersion string
	// DockerID is the node's ID in Docker's swarm, if it has one.
	DockerID string
	// DockerSwarmID is known to managers only.
	DockerSwarmID string
	// DockerRoot and ShoalRoot are the data-root of each, and DockerExecRoot is Docker's exec-root.
	DockerRoot, DockerExecRoot, ShoalRoot string
	// Addrs holds the addresses at which clients may reach the machine, the public ones first.
	Addrs []netip.Addr
}

// AddrOf returns the node's address of a family, or "".
func (n *Node) AddrOf(isIPv6 bool) string {
	own, _ := netip.ParseAddr(n.Addr) // one that is invalid is passed over
	for _, addr := range append([]netip.Addr{own}, n.Addrs...) {
		if addr.IsValid() && addr.Is6() == isIPv6 {
			return addr.String()
		}
	}

	return ""
}

// API returns the machine's Engine API of a side.
func (n *Node) API(side Side) client.APIClient {
	if side == Docker {
		return n.Docker
	}

	return n.Shoal
}

// API returns the API of a manager of a side. Docker's needs a [Fleet.DockerManager].
func (f *Fleet) API(side Side) client.APIClient {
	if side == Docker {
		return f.DockerManager.Docker
	}

	return f.Shoal
}

// Node returns the node with a name, or with an ID of either side.
func (f *Fleet) Node(ref string) (*Node, error) {
	for _, n := range f.Nodes {
		if ref != "" && (n.Name == ref || n.ID == ref || n.DockerID == ref) {
			return n, nil
		}
	}

	return nil, fmt.Errorf("node %s is not ready, or runs no dockerd: start both there", ref)
}

// Each calls do for all nodes, some at a time, and returns their errors with the nodes' names.
func (f *Fleet) Each(do func(*Node) error) error {
	var g errgroup.Group
	g.SetLimit(maxParallel)
	errs := make([]error, len(f.Nodes))
	for i, n := range f.Nodes {
		g.Go(func() error {
			if err := do(n); err != nil {
				errs[i] = fmt.Errorf("on %s: %w", n.Name, err)
			}

			return nil
		})
	}

	_ = g.Wait() // the errors are in errs
	return errors.Join(errs...)
}

// Connect starts the containers on all ready nodes, and pairs each with the Docker that it finds. It fails unless every
// node of Docker's swarm has a pair. The caller must close the fleet.
func Connect(ctx context.Context, cli command.Cli) (_ *Fleet, err error) {
	list, err := cli.Client().NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}

	f := &Fleet{CLI: cli, Shoal: cli.Client()}
	defer func() {
		if err != nil {
			f.Close(ctx)
		}
	}()

	for _, n := range list.Items {
		if n.Status.State != swarm.NodeStateReady {
			continue
		}
		if err := f.addNode(n); err != nil {
			return nil, err
		}
	}

	slices.SortFunc(f.Nodes, func(a, b *Node) int { return cmp.Compare(a.Name, b.Name) })
	err = f.Each(func(n *Node) (err error) {
		n.Facts, err = opFacts.Call(ctx, n, n.ID)
		return err
	})
	if err != nil {
		return nil, err
	}

	f.Nodes = slices.DeleteFunc(f.Nodes, func(n *Node) bool {
		if n.DockerVersion == "" {
			n.close(ctx)
		}

		return n.DockerVersion == ""
	})

	return f, f.checkPairs(ctx)
}

func (f *Fleet) addNode(n swarm.Node) error {
	name := n.Description.Hostname
	version := n.Description.Engine.EngineVersion
	if version == "" { // other roles do not see it
		return errors.New("a takeover requires the admin role, since it runs as root on every machine")
	}
	if version != release.Version() {
		return fmt.Errorf("node %s runs Shoal %s, and this client is %s: run 'shoal upgrade' first",
			name, version, release.Version())
	}
	if _, err := f.Node(name); err == nil {
		return fmt.Errorf("two nodes have the hostname %s: rename one of them", name)
	}

	node, err := newNode(f.Shoal, n)
	if err != nil {
		return err
	}

	f.Nodes = append(f.Nodes, node)
	return nil
}

// checkPairs finds Docker's manager, and returns an error if its swarm has a node that the fleet lacks. Data or a task
// may be there.
func (f *Fleet) checkPairs(ctx context.Context) error {
	if len(f.Nodes) == 0 {
		return errors.New("dockerd runs on no ready node of this swarm: start it, or run 'shoal up' on its machines")
	}

	for _, n := range f.Nodes {
		switch {
		case n.DockerSwarmID == "":
		case f.DockerManager == nil:
			f.DockerManager = n
		case f.DockerManager.DockerSwarmID != n.DockerSwarmID:
			return fmt.Errorf("%s and %s manage different Docker swarms: stop dockerd on the machines of one",
				f.DockerManager.Name, n.Name)
		}
	}

	if f.DockerManager == nil {
		if i := slices.IndexFunc(f.Nodes, func(n *Node) bool { return n.DockerID != "" }); i >= 0 {
			return fmt.Errorf("%s is in a Docker swarm, of which no node here is a working manager: "+
				"start or unlock one, or add its machine with 'shoal up'", f.Nodes[i].Name)
		}

		return nil
	}

	theirs, err := f.API(Docker).NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return fmt.Errorf("listing Docker's nodes: %w", err)
	}

	for _, n := range theirs.Items {
		if _, err := f.Node(n.ID); err != nil {
			return fmt.Errorf("on Docker's node %s, dockerd or Shoal does not run: start both, add the machine with "+
				"'shoal up', or remove it with 'docker node rm'", n.Description.Hostname)
		}
	}

	return nil
}

// Close ends the containers, and removes them with their image. It also works after ctx has ended.
func (f *Fleet) Close(ctx context.Context) {
	_ = f.Each(func(n *Node) error { // nothing fails
		n.close(ctx)
		return nil
	})
}
