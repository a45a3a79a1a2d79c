package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

const (
	trafficPort    = 8080 // the server's published port
	trafficNetwork = "traffic"

	// The load per route and round. Rounds alternate the order of the routes, because the machine's speed drifts.
	// Each request uses a new connection; the counts keep ten runs from filling the conntrack table.
	trafficRounds   = 8
	trafficBytes    = 128 << 20 // over one connection
	trafficRequests = 250       // serial
	trafficBurst    = 248       // spread over trafficWorkers
	trafficWorkers  = 4
)

// route is one of the network paths to the server that are compared.
type route struct {
	name     string
	from     string     // path of the client's network namespace
	to       string     // address and port
	srcPorts *portRange // nil for any

	downloadTime, burstTime time.Duration   // totals over all rounds
	latencies               []time.Duration // of the serial requests
}

// measureRound runs one round of load over the route.
func (rt *route) measureRound(ctx context.Context) error {
	took, err := timeDownload(ctx, rt)
	if err != nil {
		return err
	}

	rt.downloadTime += took

	latencies, err := timeRequests(ctx, rt, 1, trafficRequests)
	if err != nil {
		return err
	}

	rt.latencies = append(rt.latencies, latencies...)

	begin := time.Now()
	_, err = timeRequests(ctx, rt, trafficWorkers, trafficBurst/trafficWorkers)
	rt.burstTime += time.Since(begin)
	return err
}

func (rt *route) gigabitsPerSecond() float64 {
	return trafficRounds * trafficBytes * 8 / 1e9 / rt.downloadTime.Seconds()
}

func (rt *route) connectionsPerSecond() float64 {
	return trafficRounds * trafficBurst / rt.burstTime.Seconds()
}

// prepareTraffic creates a server with a published port and a VIP, and a client container, both on the first host.
func prepareTraffic(ctx context.Context, tb *testbed, _ *Report) error {
	c := tb.clients[0]
	if _, err := c.NetworkCreate(ctx, trafficNetwork, client.NetworkCreateOptions{Driver: "overlay"}); err != nil {
		return err
	}

	for _, s := range []struct {
		name, image string
		args        []string
		ports       []swarm.PortConfig
	}{
		{"server", helloImage, nil, []swarm.PortConfig{{
			Protocol:      network.TCP,
			TargetPort:    80,
			PublishedPort: trafficPort,
		}}},
		{"asker", shellImage, idleCommand, nil},
	} {
		res, err := c.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: s.name},
			TaskTemplate: swarm.TaskSpec{
				ContainerSpec: &swarm.ContainerSpec{Image: s.image, Command: s.args},
				Placement:     &swarm.Placement{Constraints: []string{"node.role == manager"}},
				Networks:      []swarm.NetworkAttachmentConfig{{Target: trafficNetwork}},
			},
			EndpointSpec: &swarm.EndpointSpec{Ports: s.ports},
		}})
		if err != nil {
			return err
		}
		if err := tb.waitRunning(ctx, 1, res.ID, 1, nil); err != nil {
			return err
		}
	}

	// A task is reported as running before the routing mesh forwards to it.
	return poll(ctx, 20*time.Millisecond, func() error {
		return lab.Within(tb.hostNetns(), func() error { return getHealthz(ctx, tb.publishedAddr(), nil) })
	})
}

// measureTraffic measures throughput, connection rate and latency to a container: through the routing mesh, through a
// VIP, through two proxies, and directly.
func measureTraffic(ctx context.Context, tb *testbed, r *Report, _ int) error {
	side := r.side
	defer func() { r.side = side }()

	routes, stop, err := tb.setUpRoutes(ctx)
	if err != nil {
		return err
	}
	defer stop()

	for range trafficRounds {
		for _, rt := range routes {
			if err := rt.measureRound(ctx); err != nil {
				return fmt.Errorf("%s: %w", rt.name, err)
			}
		}

		slices.Reverse(routes)
	}

	for _, rt := range routes {
		slices.Sort(rt.latencies)
		from, routeName, _ := strings.Cut(rt.name, ": ")
		r.Add(side+", "+routeName, "throughput "+from, "Gbit/s", rt.gigabitsPerSecond())
		r.Add(side+", "+routeName, "connections a second "+from, "1/s", rt.connectionsPerSecond())
		r.Add(side+", "+routeName, "a request on a connection of its own, p50, "+from,
			"ms", ms(rt.latencies[len(rt.latencies)/2]))
		r.Add(side+", "+routeName, "a request on a connection of its own, p99, "+from,
			"ms", ms(rt.latencies[len(rt.latencies)*99/100]))
	}

	return nil
}

// setUpRoutes resolves the routes and runs the proxies until stop is called. The first route from each origin is the
// baseline for the others.
func (tb *testbed) setUpRoutes(ctx context.Context) (routes []*route, stop func(), err error) {
	server, err := tb.findTask(ctx, "server")
	if err != nil {
		return nil, nil, err
	}

	clientTask, err := tb.findTask(ctx, "asker")
	if err != nil {
		return nil, nil, err
	}

	host := tb.hostNetns()
	outside := "/run/netns/" + lab.ClientNamespace
	direct, err := findDirectAddr(ctx, host, server.namespace)
	if err != nil {
		return nil, nil, err
	}

	published := tb.publishedAddr()
	routes = []*route{
		{name: "from the node: mesh", from: host, to: published},
		{name: "from the node: direct", from: host, to: direct},
		{name: "from the node: direct again", from: host, to: direct},
		{
			name: "from a container of the node: virtual address",
			from: clientTask.namespace,
			to:   net.JoinHostPort(server.vip, "80"),
		},
		{
			name: "from a container of the node: direct",
			from: clientTask.namespace,
			to:   net.JoinHostPort(server.address, "80"),
		},
		{
			name: "from a container of the node: direct again",
			from: clientTask.namespace,
			to:   net.JoinHostPort(server.address, "80"),
		},
		{name: "from outside: mesh", from: outside, to: published},
		{
			name: "from outside: mesh, by another node",
			from: outside,
			to:   net.JoinHostPort(tb.host(2).Addr, strconv.Itoa(trafficPort)),
		},
	}

	proxies, stop, err := tb.startProxies(ctx, direct)
	if err != nil {
		return nil, nil, err
	}

	for _, p := range proxies {
		routes = append(routes, &route{
			name: "from outside: " + p.name,
			from: outside,
			to:   net.JoinHostPort(tb.host(1).Addr, strconv.Itoa(p.port)),
		})
	}

	for i, rt := range routes { // at most four routes share a namespace, and they are adjacent
		rt.srcPorts = &portRange{first: 10000 + i%4*portsPerRoute}
	}

	return routes, stop, nil
}

// hostNetns returns the path of the first host's network namespace.
func (tb *testbed) hostNetns() string { return "/run/netns/" + tb.host(1).Namespace }

// publishedAddr returns the server's published address on the first host.
func (tb *testbed) publishedAddr() string {
	return net.JoinHostPort(tb.host(1).Addr, strconv.Itoa(trafficPort))
}

// taskEndpoint holds a running task's network namespace, its overlay address and its service's VIP.
type taskEndpoint struct{ namespace, address, vip string }

func (tb *testbed) findTask(ctx context.Context, service string) (taskEndpoint, error) {
	c := tb.clients[0]
	overlay, err := c.NetworkInspect(ctx, trafficNetwork, client.NetworkInspectOptions{})
	if err != nil {
		return taskEndpoint{}, err
	}

	filters := client.Filters{}.Add("service", service).Add("desired-state", "running")
	tasks, err := c.TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err != nil {
		return taskEndpoint{}, err
	}
	if len(tasks.Items) != 1 || tasks.Items[0].Status.ContainerStatus == nil {
		return taskEndpoint{}, fmt.Errorf("%d tasks of %s, want one that runs", len(tasks.Items), service)
	}

	t := tasks.Items[0]
	con, err := c.ContainerInspect(ctx, t.Status.ContainerStatus.ContainerID, client.ContainerInspectOptions{})
	if err != nil {
		return taskEndpoint{}, err
	}

	ep := taskEndpoint{namespace: fmt.Sprintf("/proc/%d/ns/net", con.Container.State.Pid)}
	for _, a := range t.NetworksAttachments {
		if a.Network.ID == overlay.Network.ID && len(a.Addresses) > 0 {
			ep.address = a.Addresses[0].Addr().String()
		}
	}

	s, err := c.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	if err != nil {
		return taskEndpoint{}, err
	}

	for _, v := range s.Service.Endpoint.VirtualIPs {
		if v.NetworkID == overlay.Network.ID {
			ep.vip = v.Addr.Addr().String()
		}
	}

	if ep.address == "" || ep.vip == "" {
		return taskEndpoint{}, fmt.Errorf("%s has the address %q and the virtual address %q on %s",
			service, ep.address, ep.vip, trafficNetwork)
	}

	return ep, nil
}

// findDirectAddr returns a host:port of the server's container that its host can reach directly.
func findDirectAddr(ctx context.Context, host, container string) (string, error) {
	var addrs []net.Addr
	err := lab.Within(container, func() error {
		var err error
		addrs, err = net.InterfaceAddrs()
		return err
	})
	if err != nil {
		return "", err
	}

	for _, a := range addrs {
		p, err := netip.ParsePrefix(a.String())
		if err != nil || !p.Addr().Is4() || p.Addr().IsLoopback() {
			continue
		}

		to := netip.AddrPortFrom(p.Addr(), 80).String()
		attemptCtx, cancel := context.WithTimeout(ctx, time.Second)
		err = lab.Within(host, func() error { return getHealthz(attemptCtx, to, nil) })
		cancel()
		if err == nil {
			return to, nil
		}
	}

	return "", fmt.Errorf("the host reaches none of the addresses %v", addrs)
}

// timeRequests has each worker send perWorker requests, and returns their latencies.
func timeRequests(ctx context.Context, rt *route, workers, perWorker int) ([]time.Duration, error) {
	took := make([][]time.Duration, workers)
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() {
			errs[i] = lab.Within(rt.from, func() error {
				for range perWorker {
					begin := time.Now()
					if err := getHealthz(ctx, rt.to, rt.srcPorts); err != nil {
						return err
					}

					took[i] = append(took[i], time.Since(begin))
				}

				return nil
			})
		})
	}

	wg.Wait()
	return slices.Concat(took...), errors.Join(errs...)
}

// portsPerRoute is the size of each route's source port range. Routes to one server must not share ports: the server
// would mistake a new connection for one closed in the last minute, and delay it by a second.
const portsPerRoute = 13000

// portRange hands out a route's source ports in sequence.
type portRange struct {
	first int
	next  atomic.Int32
}

func (p *portRange) dialer() *net.Dialer {
	d := &net.Dialer{FallbackDelay: -1, Timeout: 5 * time.Second}
	if p != nil {
		d.LocalAddr = &net.TCPAddr{Port: p.first + int(p.next.Add(1))%portsPerRoute}
	}
	return d
}

// dial connects from the calling thread, and thus from its network namespace.
func dial(ctx context.Context, to string, from *portRange) (net.Conn, error) {
	conn, err := from.dialer().DialContext(ctx, "tcp", to)
	for range 100 {
		if from == nil || !errors.Is(err, syscall.EADDRINUSE) {
			break
		}

		conn, err = from.dialer().DialContext(ctx, "tcp", to)
	}
	if err != nil {
		return nil, err
	}

	return conn, conn.SetDeadline(time.Now().Add(time.Minute))
}

// getHealthz sends one request on a new connection and reads the whole response.
func getHealthz(ctx context.Context, to string, from *portRange) error {
	conn, err := dial(ctx, to, from)
	if err != nil {
		return err
	}
	defer conn.Close()

	if _, err := io.WriteString(conn, "GET /healthz HTTP/1.0\r\n\r\n"); err != nil {
		return err
	}

	resp, err := io.ReadAll(conn)
	if err == nil && !bytes.HasSuffix(resp, []byte("ok\n")) {
		err = fmt.Errorf("%s answered %q", to, resp)
	}

	return err
}

// timeDownload returns the time to download trafficBytes over a new connection.
func timeDownload(ctx context.Context, rt *route) (took time.Duration, err error) {
	err = lab.Within(rt.from, func() error {
		conn, err := dial(ctx, rt.to, rt.srcPorts)
		if err != nil {
			return err
		}
		defer conn.Close()

		begin := time.Now()
		if _, err := fmt.Fprintf(conn, "GET /zeros?bytes=%d HTTP/1.0\r\n\r\n", trafficBytes); err != nil {
			return err
		}

		var n int64
		for buf := make([]byte, 256<<10); ; {
			k, err := conn.Read(buf)
			n += int64(k)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return err
			}
		}

		if n < trafficBytes {
			return fmt.Errorf("received %d of %d bytes", n, trafficBytes)
		}

		took = time.Since(begin)
		return nil
	})
	return took, err
}
