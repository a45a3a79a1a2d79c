package overlay

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ports"
	"shoal.dev/shoal/internal/network/ruleset"
)

// validID matches the container IDs that are safe to use as file names.
var validID = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}$`)

const sandboxFormat = durable.Format(1)

// sandbox holds a container's network state. Its exported fields are saved as JSON before the kernel is changed, and
// the file is deleted after the namespace. So the next Attach or Detach can finish whatever a crash interrupted.
type sandbox struct {
	mu sync.Mutex // held while the sandbox's kernel state changes

	ID             string
	Name           string `json:",omitempty"`
	Endpoints      []*endpoint
	Ingress        netip.Addr             `json:"Ingress,omitzero"`  // address on the routing mesh, if any
	Ingress6       netip.Addr             `json:"Ingress6,omitzero"` // see sandboxSet.meshAddr6
	RequestedPorts []engine.PortRequest   `json:"Asked,omitempty"`
	Ports          []engine.PublishedPort `json:",omitempty"` // allocated for RequestedPorts
	Resolvers      []netip.Addr           `json:",omitempty"` // the container's own DNS servers
	Incomplete     bool                   `json:",omitempty"` // lost an endpoint to damage; guarded by sandboxSet.mu
	HasFixedAddrs  bool                   `json:",omitempty"` // see engine.Attachment
	Egress         *reach.Egress          `json:",omitempty"` // with the host's DNS servers; guarded by sandboxSet.mu

	addrsChanged      bool     // the namespace still has outdated addresses
	staleHostLinks    []string // interfaces to delete on the host, after leaving a bridge network
	staleSandboxLinks []string // interfaces to delete in the sandbox, after leaving any other network

	vips          []network.VIP    // VIPs programmed into the namespace
	vipsApplied   bool             // whether vips is accurate
	vipGeneration atomic.Uint64    // the vipBatcher generation that vips includes
	dnsPorts      [2]uint16        // UDP and TCP port of the DNS server; zero until ensureDNS
	previewPorts  []previewPort    // they open and close with dnsPorts
	dnsRedirected bool             // whether port 53 is redirected to dnsPorts
	dnsFlowsStale bool             // whether conntrack may still send queries elsewhere
	rulesBaseline ruleset.Baseline // detects foreign changes to our tables in the namespace
	rules         *ruleset.Conn    // nil until writeRules

	calls        *callWatch // nil unless the container may call a service that sleeps
	watchAgainAt time.Time  // set after a failure to watch it
}

// sandboxSet holds all sandboxes of the host and the registry of its networks. It allocates addresses and host ports.
type sandboxSet struct {
	cfg      Config
	host     *netns.Namespace
	families []network.Family // that the host supports
	nl       *netns.Handle
	dns      *dnsprocess.Supervisor
	segments *segmentSet
	batcher  vipBatcher
	failures failureSet
	calls    chan string // see Kernel.Calls

	filterWarning sync.Once                 // see warnOfMissingFilter
	lastVIPUpdate atomic.Pointer[vipUpdate] // see planVIPUpdate

	mu          sync.Mutex // guards the fields below
	networks    *local.Registry
	byID        map[string]*sandbox
	ports       ports.Allocator
	closed      bool
	meshSubnets [2]netip.Prefix // IPv4 and IPv6 subnet of the routing mesh; zero if unknown or absent
}

// loadSandboxes reads the saved networks and sandboxes. subnets are the subnets of the default bridge.
func loadSandboxes(
	cfg Config,
	subnets []netip.Prefix,
	host *netns.Namespace,
	families []network.Family,
	nl *netns.Handle,
	segs *segmentSet,
) (*sandboxSet, error) {
	set := &sandboxSet{
		cfg:      cfg,
		host:     host,
		families: families,
		nl:       nl,
		segments: segs,
		batcher:  vipBatcher{due: make(chan struct{}, 1)},
		failures: failureSet{log: cfg.Log, byKey: map[failureKey]failure{}},
		calls:    make(chan string, maxPendingCalls),
		byID:     map[string]*sandbox{},
		networks: local.NewRegistry(cfg.HostID, cfg.BridgeName, time.Now(), subnets...),
	}
	set.networks.Pools = cfg.Pools

	networkDamage, err := set.loadNetworks()
	if err != nil {
		return nil, err
	}
	if err := durable.MkdirAll(set.dir(), 0o700); err != nil {
		return nil, err
	}

	files, err := os.ReadDir(set.dir())
	if err != nil {
		return nil, err
	}

	for _, f := range files {
		path := filepath.Join(set.dir(), f.Name())
		if strings.HasSuffix(f.Name(), durable.TempSuffix) {
			_ = os.Remove(path)
			continue
		}

		sb, err := set.loadSandbox(path)
		if err != nil {
			cfg.OnDamage.Report(err, "its container gets new addresses", "")
			set.discardSandbox(f.Name())
			continue
		}

		if sb.addrsChanged {
			if err := sandboxFormat.Write(path, sb); err != nil {
				return nil, err
			}
		}

		set.byID[sb.ID] = sb
		for _, p := range sb.Ports {
			set.ports.Add(ports.Holder{ID: sb.ID, Name: sb.Name}, p)
		}
	}

	set.reportNetworkDamage(networkDamage)
	set.openDNS()
	return set, nil
}

// loadSandbox reads a saved sandbox and reserves its addresses.
func (set *sandboxSet) loadSandbox(path string) (*sandbox, error) {
	sb := &sandbox{dnsFlowsStale: true}
	if err := sandboxFormat.Read(path, sb); err != nil {
		return nil, err
	}
	if sb.ID != filepath.Base(path) || slices.Contains(sb.Endpoints, nil) {
		return nil, fmt.Errorf("%s is damaged: it lacks the container's ID or an endpoint", path)
	}

	set.restoreOverlays(sb)
	set.dropLostEndpoints(sb)
	if err := set.restoreEndpoints(sb); err != nil {
		return nil, fmt.Errorf("%s is out of date: %w", path, err)
	}

	return sb, nil
}

// restoreEndpoints reserves the saved addresses of sb, all or none. It sets sb.addrsChanged if it replaces one.
func (set *sandboxSet) restoreEndpoints(sb *sandbox) error {
	for i, ep := range sb.Endpoints {
		saved6 := ep.Addr6
		n, err := set.networks.Find(ep.NetworkID)
		if !n.WithPrefixLen(ep.Addr6).IsValid() { // the bridge's IPv6 subnet has changed or is gone
			ep.Addr6 = netip.Addr{}
		}

		if err == nil {
			var got local.Endpoint
			got, err = set.networks.Join(n.ID, local.Endpoint{
				ID:        ep.ID,
				Container: sb.ID,
				Name:      sb.Name,
				Addr:      ep.Addr,
				Addr6:     ep.Addr6,
				MAC:       ep.MAC,
			}, macOf)
			ep.Addr6 = got.Addr6
		}
		if err != nil {
			for _, ep := range sb.Endpoints[:i] {
				set.networks.Leave(ep.NetworkID, ep.ID)
			}

			return err
		}

		ep.setNetwork(n)
		sb.addrsChanged = sb.addrsChanged || ep.Addr6 != saved6
	}

	return nil
}

func macOf(a netip.Addr) apinetwork.HardwareAddr { return apinetwork.HardwareAddr(network.MAC(a)) }

func (set *sandboxSet) dir() string                  { return filepath.Join(set.cfg.StateDir, "containers") }
func (set *sandboxSet) file(id string) string        { return filepath.Join(set.dir(), id) }
func (set *sandboxSet) netnsPath(sb *sandbox) string { return filepath.Join(set.cfg.NetnsDir, sb.ID) }

// isCurrent reports whether sb has not been detached. The caller must hold sb.mu, and not set.mu.
func (set *sandboxSet) isCurrent(sb *sandbox) bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.byID[sb.ID] == sb
}

// hasNamespace reports whether sb has a namespace to work in. The path alone does not tell: once a container has
// restarted, it leads to the namespace of the new sandbox. The caller must hold sb.mu, and not set.mu.
func (set *sandboxSet) hasNamespace(sb *sandbox) bool {
	return set.isCurrent(sb) && netns.Exists(set.netnsPath(sb))
}

// describe returns the complete description of sb that Attach hands to the engine.
func (set *sandboxSet) describe(sb *sandbox) engine.Sandbox {
	s := sb.toEngine()
	s.NetNS = set.netnsPath(sb)
	s.Ports = slices.Clone(sb.Ports)
	s.Names = sb.needsDNS()
	return *s
}

// toEngine returns an engine.Sandbox with only the endpoints filled in.
func (sb *sandbox) toEngine() *engine.Sandbox {
	s := &engine.Sandbox{}
	for _, ep := range sb.Endpoints {
		s.Endpoints = append(s.Endpoints, ep.toEngine())
	}
	return s
}

// gatewayEndpoint returns the endpoint whose network provides the default gateway for family f, or nil.
func (sb *sandbox) gatewayEndpoint(f network.Family) *endpoint {
	s := sb.toEngine()
	g := s.Gateway()
	if f == network.IPv6 {
		g = s.Gateway6()
	}

	if g == nil {
		return nil
	}

	return sb.endpointOn(g.NetworkID)
}

// endpointOn returns the sandbox's endpoint on a network, or nil.
func (sb *sandbox) endpointOn(networkID string) *endpoint {
	for _, ep := range sb.Endpoints {
		if ep.NetworkID == networkID {
			return ep
		}
	}
	return nil
}

// bridgeEndpoint returns the endpoint on the default bridge, or nil. Its interface also carries the mesh addresses.
func (sb *sandbox) bridgeEndpoint() *endpoint {
	for _, ep := range sb.Endpoints {
		if ep.net.Name == local.Bridge {
			return ep
		}
	}
	return nil
}

// reserveAndLock finds or creates a container's sandbox, assigns the requested endpoints, saves it, and returns it
// locked.
// If an endpoint cannot be assigned, the sandbox keeps its previous endpoints.
func (set *sandboxSet) reserveAndLock(id string, req engine.Attachment) (*sandbox, error) {
	for {
		sb, err := set.getOrCreate(id)
		if err != nil {
			return nil, err
		}

		sb.mu.Lock()
		if !set.isCurrent(sb) { // detached while we waited
			sb.mu.Unlock()
			continue
		}

		if err := set.assignEndpoints(sb, req); err != nil {
			sb.mu.Unlock()
			return nil, err
		}

		if err := sandboxFormat.Write(set.file(id), sb); err != nil {
			sb.mu.Unlock()
			return nil, err
		}

		return sb, nil
	}
}

func (set *sandboxSet) getOrCreate(id string) (*sandbox, error) {
	set.mu.Lock()
	defer set.mu.Unlock()

	if set.closed {
		return nil, errDown()
	}

	sb := set.byID[id]
	if sb == nil {
		sb = &sandbox{ID: id}
		set.byID[id] = sb
	}

	return sb, nil
}

// assignEndpoints updates sb's record to match req, reusing endpoints where it can. The caller must hold sb.mu.
func (set *sandboxSet) assignEndpoints(sb *sandbox, req engine.Attachment) error {
	want := req.Networks
	if want == nil {
		want = []engine.EndpointRequest{{Network: local.Bridge}}
	}

	set.mu.Lock()
	defer set.mu.Unlock()

	old := sb.Endpoints
	var endpoints, allocated []*endpoint
	err := func() error {
		for _, r := range want {
			n, err := set.networks.Find(r.Network)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(endpoints, func(ep *endpoint) bool { return ep.NetworkID == n.ID }) {
				return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
					"endpoint with name %s already exists in network %s", req.Name, n.Name))
			}

			ep := sb.endpointOn(n.ID)
			needsNew := ep == nil ||
				r.Addr.IsValid() && r.Addr != ep.Addr ||
				r.Addr6.IsValid() && r.Addr6 != ep.Addr6 ||
				r.MAC != "" && r.MAC != ep.MAC.String()
			if needsNew {
				ep, err = set.allocateEndpoint(sb, req.Name, n, r)
				if err != nil {
					return err
				}

				allocated = append(allocated, ep)
			}

			endpoints = append(endpoints, ep)
		}

		return nameInterfaces(endpoints, want)
	}()
	if err != nil {
		for _, ep := range allocated {
			set.networks.Leave(ep.NetworkID, ep.ID)
		}

		return err
	}

	for _, ep := range old {
		if !slices.Contains(endpoints, ep) {
			set.networks.Leave(ep.NetworkID, ep.ID)
			if !ep.net.IsBridge() {
				sb.staleSandboxLinks = append(sb.staleSandboxLinks, ep.Interface)
			} else {
				sb.staleHostLinks = append(sb.staleHostLinks, ep.BridgePort)
			}
		}
	}

	for i, r := range want {
		ep := endpoints[i]
		ep.Names = r.Names
		ep.Links = r.Links
		ep.Priority = r.Priority
		ep.Sysctls = r.Sysctls
		ep.LinkLocal = r.LinkLocal
		if ep.IsIsolated != r.IsIsolated {
			ep.IsIsolated = r.IsIsolated
			sb.dnsRedirected = false // see ownNameRules
		}

		set.networks.Rename(ep.NetworkID, ep.ID, req.Name)
	}

	if sb.Ingress != req.Ingress {
		set.removeMeshNeighbors(sb)
	}

	if !slices.Equal(old, endpoints) {
		sb.dnsRedirected = false // likewise
	}

	sb.Name = req.Name
	sb.HasFixedAddrs = req.HasFixedAddrs
	sb.Egress = set.withResolvers(req.Egress)
	sb.Endpoints = endpoints
	sb.Incomplete = false
	sb.Ingress = req.Ingress
	sb.Ingress6 = set.meshAddr6(req.Ingress, netip.Addr{})
	sb.Resolvers = slices.Clone(req.Resolvers)
	set.rebuildDNSLocked()
	return nil
}

// allocateEndpoint allocates the addresses and the veth name of a new endpoint. The caller must hold set.mu.
func (set *sandboxSet) allocateEndpoint(
	sb *sandbox,
	name string,
	n local.Network,
	r engine.EndpointRequest,
) (*endpoint, error) {
	lease := local.Endpoint{
		ID:        newID(),
		Container: sb.ID,
		Name:      name,
		Addr:      r.Addr,
		Addr6:     r.Addr6,
	}
	if r.MAC != "" {
		mac, err := net.ParseMAC(r.MAC)
		if err != nil || len(mac) != 6 {
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("invalid MAC address: %s", r.MAC))
		}

		lease.MAC = apinetwork.HardwareAddr(mac)
	}

	lease, err := set.networks.Join(n.ID, lease, macOf)
	if err != nil {
		return nil, err
	}

	var random [4]byte
	_, _ = rand.Read(random[:]) // never fails on Linux
	ep := &endpoint{
		ID:         lease.ID,
		NetworkID:  n.ID,
		Addr:       lease.Addr,
		Addr6:      lease.Addr6,
		MAC:        lease.MAC,
		BridgePort: "shoal-" + hex.EncodeToString(random[:]),
	}
	ep.setNetwork(n)
	return ep, nil
}

func (set *sandboxSet) all() []*sandbox {
	set.mu.Lock()
	defer set.mu.Unlock()

	return slices.Collect(maps.Values(set.byID))
}

// meshAddrs returns the sandbox's addresses on the routing mesh, IPv4 first.
func (sb *sandbox) meshAddrs() (out []netip.Addr) {
	for _, a := range []netip.Addr{sb.Ingress, sb.Ingress6} {
		if a.IsValid() && sb.bridgeEndpoint() != nil {
			out = append(out, a)
		}
	}
	return out
}

// defaultRoute returns the endpoint and next hop of the default route in family f. The endpoint is nil if there is no
// such route. A task with an IPv6 mesh address always has one, so that it can reply.
func (sb *sandbox) defaultRoute(f network.Family) (*endpoint, netip.Addr) {
	if ep := sb.gatewayEndpoint(f); ep != nil {
		return ep, ep.net.GatewayOf(ep.addr(f))
	}
	if f == network.IPv6 && sb.Ingress6.IsValid() {
		return sb.bridgeEndpoint(), linkLocalGateway.Addr()
	}
	return nil, netip.Addr{}
}
