package bench

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

const (
	sleepingSite = "cafe.example.test"
	// stoppedServer is the peer's container, which publishes the guestbook's port.
	stoppedServer = "stopped"
	// restTime lets a side finish what follows a stop, as it would have long before the next visitor.
	restTime = time.Second
	// answerInterval is the pause between two tries to reach the peer's server.
	answerInterval = 2 * time.Millisecond
)

const sleepingServer = `name: cafe
services:
  web:
    image: hello:1
    deploy: {labels: {shoal.http: "http://` + sleepingSite + `", shoal.sleep-after: 1h}}
`

const sleepingGuestbook = `services:
  web:
    ports: !reset []
    deploy: {replicas: 1, labels: {shoal.http: "http://` + sleepingSite + `=8000", shoal.sleep-after: 1h}}
  db:
    deploy: {labels: {shoal.sleep-after: 1h}}
`

// prepareWaking gives Shoal a small server that may sleep, and the peer a container with the same server.
func prepareWaking(ctx context.Context, tb *testbed, _ *Report) error {
	tb.needsRegistry = !tb.buildsInSwarm(ctx)
	if !tb.needsRegistry {
		return tb.deployBehindEdge(ctx, "compose.yaml", sleepingServer)
	}

	port := network.MustParsePort("80/tcp")
	_, err := tb.clients[0].ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   stoppedServer,
		Config: &container.Config{Image: helloImage, ExposedPorts: network.PortSet{port: {}}},
		HostConfig: &container.HostConfig{
			PortBindings: network.PortMap{port: {{HostIP: netip.IPv4Unspecified(), HostPort: "8080"}}},
		},
	})
	return err
}

func (tb *testbed) deployBehindEdge(ctx context.Context, file, text string) error {
	if err := tb.writeAppFile(file, text); err != nil {
		return err
	}

	enable := []string{"edge", "enable", "--email", "ops@example.test", "--ca", "https://" + lab.Authority + "/dir"}
	if err := tb.runInApp(ctx, append([]string{tb.ownClient()}, enable...)...); err != nil {
		return err
	}
	return tb.deployApp(ctx)
}

// measureWaking compares a request to a sleeping server with the peer's start of a container, until that answers.
func measureWaking(ctx context.Context, tb *testbed, r *Report, _ int) error {
	const figure = "a stopped small server, until it answers"
	if !tb.needsRegistry {
		return tb.timeWaking(ctx, r, figure)
	}

	stop := func() error {
		_, err := tb.clients[0].ContainerStop(ctx, stoppedServer, client.ContainerStopOptions{})
		return err
	}
	start := func() error {
		_, err := tb.clients[0].ContainerStart(ctx, stoppedServer, client.ContainerStartOptions{})
		return err
	}
	return tb.timePeerStart(ctx, r, figure, stop, start)
}

func prepareWakingGuestbook(ctx context.Context, tb *testbed, _ *Report) error {
	if err := tb.copyGuestbook(ctx); err != nil {
		return err
	}
	if tb.needsRegistry {
		return tb.deployProject(ctx)
	}
	return tb.deployBehindEdge(ctx, "compose.override.yaml", sleepingGuestbook)
}

// measureWakingGuestbook compares a request to the sleeping guestbook with `compose start`, until that answers.
func measureWakingGuestbook(ctx context.Context, tb *testbed, r *Report, _ int) error {
	const figure = "the stopped guestbook, until it answers"
	if !tb.needsRegistry {
		return tb.timeWaking(ctx, r, figure)
	}

	compose := func(verb string) func() error {
		return func() error { return tb.runInApp(ctx, tb.composeProgram(), verb) }
	}
	return tb.timePeerStart(ctx, r, figure, compose("stop"), compose("start"))
}

// timeWaking puts the stack to sleep, and records how long one request takes.
func (tb *testbed) timeWaking(ctx context.Context, r *Report, figure string) error {
	if err := tb.runInApp(ctx, tb.ownClient(), "stack", "sleep", "cafe"); err != nil {
		return err
	}
	time.Sleep(restTime)

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+tb.host(1).Addr, nil)
	if err != nil {
		return err
	}
	req.Host = sleepingSite

	begin := time.Now()
	resp, err := lab.HTTPClient(lab.ClientNamespace, time.Minute).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	r.record(figure, "ms", time.Since(begin).Seconds()*1000)
	return nil
}

// timePeerStart records the time from the call of start until the first answer. It sends nothing before start has
// returned, since an ARP request that comes too early is repeated only after a second.
func (tb *testbed) timePeerStart(ctx context.Context, r *Report, figure string, stop, start func() error) error {
	if err := stop(); err != nil {
		return err
	}
	time.Sleep(restTime)

	begin := time.Now()
	if err := start(); err != nil {
		return err
	}

	err := poll(ctx, answerInterval, func() error {
		_, err := tb.visitProject(ctx)
		return err
	})
	if err == nil {
		r.record(figure, "ms", time.Since(begin).Seconds()*1000)
	}
	return err
}
