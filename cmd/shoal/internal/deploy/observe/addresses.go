package observe

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/published"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxAddresses is the number of addresses that are shown for a service. A range of ports can have thousands.
const maxAddresses = 6

// addressBook knows where services are reached. It leaves out what the daemon does not tell.
type addressBook struct {
	api       client.APIClient
	host      string // the floating IP of a swarm in a cloud, or else the manager's name or address
	balancer  string // the host name of the AWS load balancer, if there is one
	routes    []cluster.EdgeRoute
	lacksEdge bool
	nodes     []swarm.Node // read when needed
	// isForPrograms lists all addresses, and no remarks.
	isForPrograms bool
}

func readAddressBook(ctx context.Context, cli command.Cli) *addressBook {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	info := daemon.ReadInfo(ctx, cli.Client())
	public := daemon.FindPublicAddress(cli, info)
	book := &addressBook{
		api:      cli.Client(),
		host:     cmp.Or(public.IP, publicHost(cli.DockerEndpoint().Host), info.Swarm.NodeAddr),
		balancer: public.Balancer,
	}

	var edge cluster.EdgeStatus
	_, err := daemon.GetJSON(ctx, cli, shoalapi.PathEdge, &edge)
	book.lacksEdge = err == nil && !edge.Enabled
	if err == nil && edge.Enabled {
		book.routes = edge.Routes
	}
	return book
}

// publicHost returns the host by which the client reaches its daemon, since in a cloud the node's own address is a
// private one. It returns "" for a socket, a tunnel, and a name without a dot, which may be known to ssh alone.
func publicHost(endpoint string) string {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "ssh" && u.Scheme != "tcp" {
		return ""
	}

	address, _ := netip.ParseAddr(u.Hostname())
	if address.IsLoopback() || !strings.ContainsAny(u.Hostname(), ".:") {
		return ""
	}
	return u.Hostname()
}

// find returns a service's names at the edge, and then its published ports.
func (b *addressBook) find(ctx context.Context, s *swarm.Service, tasks []swarm.Task) (all []string) {
	add := func(address string) {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}

	for _, route := range b.routes {
		if slices.Contains(strings.Split(route.Service, ","), s.Spec.Name) { // services can share a route
			add(b.describeRoute(route))
		}
	}

	for _, address := range b.listHosts(ctx).List(s, tasks) {
		if address.BypassesBalancer && !b.isForPrograms { // the template's security group closes such a port
			add(address.String() + " (not on the load balancer)")
		} else {
			add(address.String())
		}
	}

	if b.isForPrograms {
		return all
	}
	if more := len(all) - maxAddresses; more > 1 {
		all = append(all[:maxAddresses], fmt.Sprintf("and %d more", more))
	}
	isPreview := strings.Contains(s.Spec.Labels[cluster.LabelStack], "--") // it has no other address
	if b.lacksEdge && (len(all) > 0 || isPreview) && s.Spec.Labels["shoal.http"] != "" {
		all = append(all, "(by name after 'shoal edge enable')")
	}
	return all
}

// FindPortAddress returns the HOST:PORT of a published port. nodeID is the node of the task that has it in host mode.
func FindPortAddress(
	ctx context.Context, cli command.Cli, s *swarm.Service, nodeID string, port swarm.PortConfig,
) string {
	host := readAddressBook(ctx, cli).listHosts(ctx).Finder(s)(nodeID, port).Host
	return net.JoinHostPort(cmp.Or(host, "0.0.0.0"), fmt.Sprint(port.PublishedPort))
}

func (b *addressBook) describeRoute(route cluster.EdgeRoute) string {
	scheme, host := "https://", route.Host
	if route.Certificate == cluster.CertificateNone {
		scheme = "http://"
	}
	if host == "*" {
		host = cmp.Or(b.balancer, b.host)
	}

	address := daemon.Printable(scheme + host + strings.TrimSuffix(route.Path, "/"))
	if route.Certificate == cluster.CertificateWaiting && !b.isForPrograms {
		return address + " (no certificate yet)"
	}
	return address
}

func (b *addressBook) listHosts(ctx context.Context) published.Hosts {
	listNodes := func() []swarm.Node {
		if b.nodes == nil {
			list, _ := b.api.NodeList(ctx, client.NodeListOptions{})
			b.nodes = list.Items
		}
		return b.nodes
	}
	return published.Hosts{Default: b.host, Balancer: b.balancer, ListNodes: listNodes}
}
