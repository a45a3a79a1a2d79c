package lab

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"
)

const (
	quickstartFile  = "examples/quickstart/compose.yaml"
	quickstartStack = "demo"
	quickstartHosts = 3
)

// Addresses are the links that the quickstart ends with, on the machine's loopback address.
type Addresses struct {
	Site    string
	Console string // works once
}

// session runs the quickstart. It prints each command as a user would type it, followed by its output.
type session struct {
	lab       *Lab
	addresses Addresses
}

// Quickstart creates a swarm of three hosts, deploys the example and makes it and the console reachable from this
// machine. All of that runs until [Lab.Down].
func (l *Lab) Quickstart(ctx context.Context) (Addresses, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	s := &session{lab: l}
	steps := []struct {
		title string
		do    func(context.Context) error
	}{
		{"Three hosts, as network namespaces of this machine", func(ctx context.Context) error {
			return l.Up(ctx, Options{Nodes: quickstartHosts})
		}},
		{"One command makes a swarm, and one on each other host joins it", s.createSwarm},
		{"A folder with a Dockerfile and a Compose file becomes a stack", s.deploy},
		{"The site and the console get addresses on this machine", s.open},
	}

	for i, step := range steps {
		l.logf("\n%d. %s", i+1, step.title)
		begin := time.Now()
		if err := step.do(ctx); err != nil {
			return Addresses{}, fmt.Errorf("quickstart, step %d (%s): %w", i+1, step.title, err)
		}

		l.logf("   ✓ %.1f s", time.Since(begin).Seconds())
	}

	l.logf(`
The swarm runs until you remove it. Things to try:

   sudo make shell            a shell on node1: shoal service scale demo_web=6
   sudo make lab-kill NODE=3  power a host off, and watch its task move
   sudo make console          a new link to the console; each works once
   sudo make down             remove everything

Open in your browser:

   The site     %s
   The console  %s`, s.addresses.Site, s.addresses.Console)
	return s.addresses, nil
}

// shoal prints a client command, runs it against host n, and prints its output.
func (s *session) shoal(ctx context.Context, n int, args ...string) error {
	s.lab.logf("%s$ shoal %s", s.lab.Host(n).Name, strings.Join(args, " "))
	out, err := s.lab.Shoal(ctx, n, args...)
	for line := range strings.Lines(out) {
		s.lab.logf("  %s", strings.TrimRight(line, " \n"))
	}

	return err
}

func (s *session) createSwarm(ctx context.Context) error {
	first := s.lab.Host(1).Addr
	s.lab.logf("node1$ shoal swarm init --advertise-addr %s", first)
	if _, err := s.lab.Shoal(ctx, 1, "swarm", "init", "--advertise-addr", first); err != nil {
		return err
	}

	token, err := s.lab.Shoal(ctx, 1, "swarm", "join-token", "-q", "worker")
	if err != nil {
		return err
	}

	for n := 2; n <= quickstartHosts; n++ {
		s.lab.logf("%s$ shoal swarm join --token %.12s… %s:2377", s.lab.Host(n).Name, token, first)
		if _, err := s.lab.Shoal(ctx, n, "swarm", "join", "--token", token, first+":2377"); err != nil {
			return err
		}
	}

	// Otherwise the first tasks would all go to the hosts that are ready.
	return Wait(ctx, "every host is ready", func(ctx context.Context) error {
		out, err := s.lab.Shoal(ctx, 1, "node", "ls", "--format", "{{.Status}}")
		if err == nil && strings.Count(out, "Ready") != quickstartHosts {
			return fmt.Errorf("their states are %q", out)
		}
		return err
	})
}

func (s *session) deploy(ctx context.Context) error {
	return s.shoal(ctx, 1, "deploy", "-f", quickstartFile)
}

// publishedPort matches a TCP port in the PORTS column of a service.
var publishedPort = regexp.MustCompile(`\*:(\d+)->\d+/tcp`)

// open starts the processes behind the two addresses, and checks that the site answers on every host.
func (s *session) open(ctx context.Context) error {
	ports, err := s.lab.Shoal(ctx, 1, "stack", "services", "--format", "{{.Ports}}", quickstartStack)
	if err != nil {
		return err
	}

	m := publishedPort.FindStringSubmatch(ports)
	if m == nil {
		return fmt.Errorf("%s publishes no TCP port: give a service ports", quickstartFile)
	}

	for n := 1; n <= quickstartHosts; n++ {
		url := "http://" + net.JoinHostPort(s.lab.Host(n).Addr, m[1])
		if err := waitForPage(ctx, HTTPClient(ClientNamespace, 3*time.Second), url); err != nil {
			return err
		}
	}

	s.addresses.Site, err = s.lab.startWindow(ctx, "site", "lab", "forward", "-port", m[1])
	if err != nil {
		return err
	}
	if err := waitForPage(ctx, &http.Client{Transport: &http.Transport{}}, s.addresses.Site); err != nil {
		return err
	}

	s.addresses.Console, err = s.lab.StartConsole(ctx)
	return err
}

// waitForPage waits until url responds with 200.
func waitForPage(ctx context.Context, client *http.Client, url string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	return Wait(ctx, url+" answers", func(ctx context.Context) error { return getPage(ctx, client, url) })
}
