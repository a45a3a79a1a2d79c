package swarm

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	docker "github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/volume/restic"
	"shoal.dev/shoal/test/exposure"
)

const labelServiceName = "com.docker.swarm.service.name"

// CheckExposure runs a seed of package exposure in a new swarm, and returns what it has tested.
func CheckExposure(t *testing.T, shoal Client, seed uint64, steps int) (counts exposure.Counts) {
	dir, remove := makeDiskDir(t)
	defer remove()
	defer restic.UseMock(new(resticMock).run)()

	inBubble(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // for what clients have left to expire

		w := newWorld(seed, 2, runOptions{
			Dir:            dir,
			Volumes:        true,
			StartsFirst:    true,
			AcceptRequests: respondWithServiceName,
			Equip:          listenOnDefaultPort,
		})
		defer w.close()

		tester, err := exposedSwarm{w, shoal}.newTester()
		if err == nil {
			err = tester.Check(seed, steps)
			counts = tester.Counts
		}
		if err != nil {
			t.Error(err)
		}
		if w.hasFailed() {
			t.Error(w.violations[0])
		}
	})
	return counts
}

func listenOnDefaultPort(_ *host, m *node.Machine) {
	m.Listens = func(int) (bool, error) { return true, nil }
	m.ListSockets = func(int) ([]netip.AddrPort, error) {
		return []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), defaultPort)}, nil
	}
}

func respondWithServiceName(c container.Summary, _ uint16) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(headerReached, c.Labels[labelServiceName])
	})
}

// exposedSwarm implements [exposure.Swarm].
type exposedSwarm struct {
	world *world
	shoal Client
}

func (s exposedSwarm) newTester() (*exposure.Tester, error) {
	if err := s.world.createSwarm(1); err != nil {
		return nil, err
	}
	time.Sleep(time.Second) // until the agents have connected, and have reported what they support

	for _, command := range []string{"edge enable --email=ops@example.test", "console serve --self-signed"} {
		if output, err := s.Run(exposure.Admin, strings.Fields(command)...); err != nil {
			return nil, fmt.Errorf("shoal %s: %s", command, output)
		}
	}

	tester, err := exposure.NewTester(s, s.world.opts.Dir)
	if err != nil {
		return nil, err
	}
	return tester, tester.AddBackups(filepath.Join(s.world.opts.Dir, "backups"))
}

func (s exposedSwarm) Run(role exposure.Role, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()

	output := &lockedBuilder{}
	err := s.shoal(ctx, func() (net.Conn, error) { return s.dial(ctx, role) }, output, args)
	if err != nil {
		fmt.Fprintln(output, err)
	}
	return output.printed(), err
}

// DeployAsDocker sends the requests of Docker's client, which cannot run in a bubble: it removes the services that the
// file lacks, and then creates or updates one after the other. Like that client, it drops the addresses of ports.
func (s exposedSwarm) DeployAsDocker(path string) (output string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()
	defer func() { output = fmt.Sprint(err) }()

	specs, err := readAsDocker(path)
	if err != nil {
		return "", err
	}
	dial := func(context.Context, string, string) (net.Conn, error) { return s.dial(ctx, exposure.Admin) }
	api, err := docker.New(docker.WithHost("unix:///simulated"), docker.WithDialContext(dial))
	if err != nil {
		return "", err
	}
	defer api.Close()

	for _, live := range s.world.snapshot().StackServices(exposure.Stack) {
		if !slices.ContainsFunc(specs, func(spec swarm.ServiceSpec) bool { return spec.Name == live.Spec.Name }) {
			if _, err := api.ServiceRemove(ctx, live.ID, docker.ServiceRemoveOptions{}); err != nil {
				return "", err
			}
		}
	}

	for _, spec := range specs {
		if live, exists := s.world.snapshot().ServiceByName(spec.Name); exists {
			_, err = api.ServiceUpdate(ctx, live.ID, docker.ServiceUpdateOptions{Version: live.Version, Spec: spec})
		} else {
			_, err = api.ServiceCreate(ctx, docker.ServiceCreateOptions{Spec: spec})
		}
		if err != nil {
			return "", fmt.Errorf("service %s: %w", spec.Name, err)
		}
	}
	return "", nil
}

// readAsDocker returns the specs for a file of package exposure, which has a line of JSON for each service.
func readAsDocker(path string) (specs []swarm.ServiceSpec, _ error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	for line := range strings.Lines(strings.TrimPrefix(string(text), "services:\n")) {
		var keys struct {
			Image  string
			Ports  []string
			Deploy struct{ Labels map[string]string }
		}
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if err := json.Unmarshal([]byte(value), &keys); err != nil {
			return nil, err
		}

		spec := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{}}
		spec.Name, spec.Labels = exposure.Stack+"_"+name, keys.Deploy.Labels
		spec.Labels[cluster.LabelStack], spec.Labels["com.docker.stack.image"] = exposure.Stack, keys.Image
		spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second / 10,
			Order: swarm.UpdateOrderStartFirst}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Image:  keys.Image,
			Labels: map[string]string{cluster.LabelStack: exposure.Stack},
		}
		for _, entry := range keys.Ports {
			parts := strings.Split(entry, ":")
			number, _ := strconv.Atoi(parts[len(parts)-2]) // the tester has written it
			port := swarm.PortConfig{Protocol: "tcp", TargetPort: defaultPort, PublishedPort: uint32(number)}
			spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, port)
		}
		specs = append(specs, spec)
	}
	return specs, nil
}

func (s exposedSwarm) dial(ctx context.Context, role exposure.Role) (net.Conn, error) {
	return s.world.hosts[0].dialAPI(ctx, cluster.Grant(role), func() {
		time.Sleep(200 * time.Millisecond) // slow polls save CPU time
	})
}

func (exposedSwarm) DescribeProgram(image int, _ string) map[string]any {
	return mapping{"image": fmt.Sprint("program", image, ":1")}
}

func (s exposedSwarm) AddressOf(source exposure.Source) string {
	return map[exposure.Source]string{
		exposure.Stranger:   strangerAddress.String(),
		exposure.Office:     visitorAddress.String(),
		exposure.Partner:    "198.51.100.5",
		exposure.FirstNode:  s.world.hosts[0].ip,
		exposure.SecondNode: s.world.hosts[1].ip,
	}[source]
}

func (s exposedSwarm) Visit(from exposure.Source, r *http.Request) string {
	received := httptest.NewRequest(r.Method, r.URL.String(), nil)
	received.Header, received.RemoteAddr = r.Header, net.JoinHostPort(s.AddressOf(from), "1234")
	response := s.world.sendRequest(0, received)
	if response.Code == http.StatusServiceUnavailable {
		return exposure.Unavailable
	}
	return response.Header().Get(headerReached)
}

// Connect reads the result from the rules that a kernel has been given. Only the lab sends packets.
func (s exposedSwarm) Connect(from exposure.Source, address string, port int) string {
	h := s.world.hosts[max(0, slices.IndexFunc(s.world.hosts, func(h *host) bool { return h.ip == address }))]
	h.mu.Lock()
	desired, _ := h.kernel.Desired()
	h.mu.Unlock()
	if desired.Ingress == nil {
		return ""
	}

	source := netip.MustParseAddr(s.AddressOf(from))
	for _, p := range desired.Ingress.Ports {
		options := cmp.Or(p.Publishing, &cluster.Publishing{})
		isListed := slices.ContainsFunc(options.From.Subnets(), func(p netip.Prefix) bool { return p.Contains(source) })
		isAdmitted := options.ListensOn(netip.MustParseAddr(address)) && (isListed || source.String() == h.ip)
		if int(p.Published) == port && isAdmitted && len(p.Backends) > 0 {
			c, _ := s.world.findContainerAt(p.Backends[0].Addr) // one that has ended has no labels
			return c.Labels[labelServiceName]
		}
	}
	return ""
}

func (exposedSwarm) Await(check func() error) error {
	time.Sleep(2 * time.Second)
	if check() == nil {
		return nil
	}

	time.Sleep(time.Minute) // Docker's client does not wait for tasks, and a failed deploy not for its rollback
	return check()
}

func (exposedSwarm) Tick() <-chan time.Time { return time.After(190 * time.Millisecond) }
