package cluster_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestNodesShareImages follows a private registry's image and one of the swarm's own through five nodes.
func TestNodesShareImages(t *testing.T) {
	s := e2e.NewSharingLab(t, 5)
	for n := 1; n <= 5; n++ {
		if out := on(s, n, "ss", "-Hltn", "sport = 7946"); out != "" {
			t.Errorf("the idle node%d listens: %s", n, out)
		}
	}

	askRegistryOnce(s)
	startWithoutRegistry(s)
	runOwnImages(s)
}

func askRegistryOnce(s *e2e.SharingLab) {
	img := s.Registry.Add("once", 4<<20, 2<<20, 1<<20)
	create(s, "once", img.Ref, "--mode", "global", "--with-registry-auth")
	s.WaitRunning(1, "once", 5, time.Minute)

	ratio := float64(served(s.Registry, img)) / float64(img.Size)
	s.T.Logf("the registry has served %.3f times the image to five nodes", ratio)
	if ratio > 1.2 {
		s.T.Errorf("the registry has served %.2f times the image, want at most 1.2", ratio)
	}
}

func startWithoutRegistry(s *e2e.SharingLab) {
	img := s.Registry.Add("private", 1<<20)
	create(s, "proved", img.Ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.WaitRunning(1, "proved", 1, time.Minute)

	wantRejected := func(name, reason string) {
		create(s, name, img.Pinned, "--constraint", "node.hostname==node3", "--restart-condition", "none")
		waitTaskError(s, name, "Rejected", reason)
	}
	wantRejected("nologin", "pull access denied")

	s.Registry.IsDown.Store(true)
	defer s.Registry.IsDown.Store(false)

	wantRejected("noproof", "cannot pull")
	moveTo(s, "proved", 2, 4)

	s.CLI(1, "swarm", "update", "--share-images=false")
	s.CLI(1, "service", "update", "--detach", "proved",
		"--constraint-rm", "node.hostname==node4", "--constraint-add", "node.hostname==node5")
	waitTaskError(s, "proved", "Rejected", "cannot pull")
	s.CLI(1, "service", "rm", "proved")
	s.CLI(1, "swarm", "update", "--share-images=true")
}

func runOwnImages(s *e2e.SharingLab) {
	for n := 1; n <= 5; n++ {
		on(s, n, "ip", "route", "add", "default", "dev", "lo") // a query needs a route to be counted
		defer on(s, n, "ip", "route", "delete", "default", "dev", "lo")
		on(s, n, "nft", "table inet dns { chain out { type filter hook output priority 0; "+
			"meta l4proto { tcp, udp } th dport 53 counter reject; }; }")
	}

	hasAsked := func(n int) bool { return !strings.Contains(on(s, n, "nft", "list table inet dns"), "packets 0 ") }
	own, other := build(s, "swarm.alt/own:1", 1<<20), build(s, "swarm.alt/other:1", 1<<20)
	create(s, "other", "swarm.alt/other:1", "--constraint", "node.hostname==node1")
	create(s, "own", "swarm.alt/own:1", "--mode", "global")
	s.WaitRunning(1, "own", 5, time.Minute)
	s.WantRefusal(1, []string{"swarm.alt is no registry"}, "push", "swarm.alt/own:1")
	s.WantRefusal(2, []string{"No such image"}, "pull", "swarm.alt/missing")

	child := s.T.TempDir()
	s.Check(os.WriteFile(filepath.Join(child, "Dockerfile"), []byte("FROM swarm.alt/own:1\nCOPY . /\n"), 0o644))
	s.WantRefusal(5, []string{"swarm.alt is no registry", "shoal pull"}, "build", "-q", child)
	s.CLI(5, "pull", "swarm.alt/own:1")
	s.CLI(5, "build", "-q", child)

	for n := 1; n <= 5; n++ {
		if hasAsked(n) {
			s.T.Errorf("node%d has sent a DNS query", n)
		}
	}

	s.WantRefusal(1, nil, "pull", "registry.test/control")
	if !hasAsked(1) {
		s.T.Error("the counter has missed the query for a registry")
	}

	refuseWorker(s, own, other)

	build(s, "plain:1", 1<<20)
	create(s, "plain", "plain:1", "--mode", "global")
	s.WaitRunning(1, "plain", 5, time.Minute)
	s.WantRefusal(5, []string{"No such image"}, "image", "inspect", "plain:1") // the copy is not the node's own
}

// refuseWorker speaks as a worker that has a task of the image own, and neither runs nor keeps the image other.
func refuseWorker(s *e2e.SharingLab, own, other string) {
	worker := 5
	for hasBlob(s, worker, other) { // a keeper
		worker--
	}
	s.WantRefusal(worker, []string{"its own tasks"}, "pull", "swarm.alt/other:1")

	identity, err := pki.LoadIdentity(filepath.Join(s.Host(worker).Data, "swarm"), nil)
	s.Check(err)
	log := slog.New(slog.DiscardHandler)
	cfg := link.DialConfig{Identity: pki.NewHolder(identity), Dial: dialerOf(s, worker), Log: log}
	manager, err := link.Dial(s.T.Context(), s.Host(1).Addr+":2377", cfg)
	s.Check(err)
	defer manager.Close()

	want := func(l *link.Link, status int, method, path, body string) string {
		req, err := http.NewRequestWithContext(s.T.Context(), method, "http://node"+path, strings.NewReader(body))
		s.Check(err)
		req.Header.Set("Shoal-Fetcher", manager.Peer().NodeID) // believed only of managers
		resp, err := l.RoundTrip(req)
		s.Check(err)
		defer resp.Body.Close()

		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != status {
			s.T.Errorf("%s %s %s: got %s %.200s, want %d", method, path, body, resp.Status, text, status)
		}
		return string(text)
	}

	// The worker's own manifest lists the other image's layers.
	manifest, err := os.ReadFile(blobFile(s, 1, other))
	s.Check(err)
	forged := digestOf(append(manifest, ' '))
	layer := topLayer(s, 1, other)

	const sources = "/image/v1/leader/sources"
	want(manager, 403, "POST", sources, `{"Ref":"swarm.alt/own@`+other+`"}`)
	want(manager, 404, "POST", sources, `{"Ref":"swarm.alt/own@`+forged+`"}`)
	want(manager, 403, "POST", sources, `{"Ref":"docker.io/library/x@`+other+`","Proved":true}`)
	granted := want(manager, 200, "POST", sources, `{"Ref":"swarm.alt/own@`+own+`","Avoid":`+nodeIDs(s, 2, 3, 4, 5)+`}`)
	if !strings.Contains(granted, manager.Peer().NodeID) {
		s.T.Fatalf("node1 is no source: %s", granted)
	}

	source, err := link.DialNode(s.T.Context(), s.Host(1).Addr+":7946", manager.Peer().NodeID, cfg)
	s.Check(err)
	defer source.Close()

	relay := "/image/v1/relay/" + manager.Peer().NodeID + "/"
	for l, prefix := range map[*link.Link]string{source: "/image/v1/blobs/", manager: relay} {
		want(l, 200, "GET", prefix+own+"/"+topLayer(s, 1, own), "")
		want(l, 404, "GET", prefix+own+"/"+layer, "")
		want(l, 403, "GET", prefix+other+"/"+layer, "")
		want(l, 403, "GET", prefix+forged+"/"+layer, "")
	}
	want(source, 404, "POST", "/image/v1/grant", "{}")
	want(manager, 400, "GET", relay+"..%2F..%2F..%2Fengine/info", "")
}

// TestSharingSurvivesFailures has a step for each way in which a fetch can fail.
func TestSharingSurvivesFailures(t *testing.T) {
	s := e2e.NewSharingLab(t, 5)
	getWrongBytes(s)
	loseFirstInLine(s)
	loseSources(s)
	loseLeader(s)
}

func getWrongBytes(s *e2e.SharingLab) {
	img := s.Registry.Add("wrong", 1<<20)
	create(s, "wrong", img.Ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.WaitRunning(1, "wrong", 1, time.Minute)

	file := blobFile(s, 2, img.Layers[len(img.Layers)-1])
	data, err := os.ReadFile(file)
	s.Check(err)
	data[len(data)/2]++
	s.Check(os.WriteFile(file, data, 0o644))

	moveTo(s, "wrong", 2, 1)
	if log, _ := os.ReadFile(s.Host(1).Log); !strings.Contains(string(log), "it sent wrong bytes") {
		s.T.Error("node1 has not noticed the wrong bytes")
	}
	s.CLI(1, "service", "rm", "wrong")
}

func loseFirstInLine(s *e2e.SharingLab) {
	img := s.Registry.Add("first", 4<<20)
	first := make(chan int, 1)
	var once sync.Once
	setHook(s.Registry, func(r *http.Request, node int) {
		isFirst := false
		if strings.HasSuffix(r.URL.Path, img.Layers[len(img.Layers)-1]) {
			once.Do(func() { isFirst = true })
		}
		if isFirst {
			first <- node
			<-r.Context().Done()
		}
	})
	defer setHook(s.Registry, nil)

	create(s, "first", img.Ref, "--mode", "global", "--constraint", "node.role==worker", "--with-registry-auth")
	lost := <-first
	s.WaitFor(time.Minute, "the others wait for the first", func(context.Context) error {
		if links := on(s, lost, "ss", "-Htn", "state", "established", "sport = 7946"); strings.Count(links, "\n") < 2 {
			return fmt.Errorf("its links: %s", links)
		}
		return nil
	})

	s.Check(s.Kill(s.T.Context(), lost))
	s.WaitRunning(1, "first", 3, time.Minute, lost)
	if ratio := float64(served(s.Registry, img)) / float64(img.Size); ratio > 1.5 {
		s.T.Errorf("the registry has served %.2f times the image, want one node to take over", ratio)
	}

	s.CLI(1, "service", "rm", "first")
	switchOn(s, lost)
}

// loseSources switches off a source in the middle of a layer, for which the other resumes. The registry is down.
func loseSources(s *e2e.SharingLab) {
	s.Check(s.KillDaemon(s.T.Context(), 4)) // it forgets which nodes it avoids
	s.Check(s.Start(s.T.Context(), 4))

	img := s.Registry.Add("dies", 16<<20)
	create(s, "dies", img.Ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.WaitRunning(1, "dies", 1, time.Minute)
	moveTo(s, "dies", 2, 3)

	s.Registry.IsDown.Store(true)
	defer s.Registry.IsDown.Store(false)

	s.Check(s.ImpairLink(s.T.Context(), 4, lab.Impairment{Rate: "16mbit"}))
	before := map[int]int64{2: countBytes(s, 2, "tx"), 3: countBytes(s, 3, "tx"), 4: countBytes(s, 4, "rx")}
	s.CLI(1, "service", "update", "--detach", "dies",
		"--constraint-rm", "node.hostname==node3", "--constraint-add", "node.hostname==node4")

	lost := 0
	s.WaitFor(time.Minute, "a source has sent half the layer", func(context.Context) error {
		for _, n := range []int{2, 3} {
			if countBytes(s, n, "tx")-before[n] > 8<<20 {
				lost = n
				return nil
			}
		}
		return io.ErrNoProgress
	})

	s.Check(s.Kill(s.T.Context(), lost))
	s.Check(s.ClearImpairment(s.T.Context(), 4))
	s.WaitRunning(1, "dies", 1, time.Minute, 1, 2, 3, 5)
	if got := countBytes(s, 4, "rx") - before[4]; got > img.Size*13/10 {
		s.T.Errorf("node4 has received %d bytes for an image of %d, want it to resume", got, img.Size)
	}

	switchOn(s, lost)
}

func loseLeader(s *e2e.SharingLab) {
	img := s.Registry.Add("alone", 1<<20)
	var once sync.Once
	setHook(s.Registry, func(_ *http.Request, node int) {
		if node == 5 { // it has its task
			once.Do(func() { _ = s.Freeze(1) })
		}
	})
	defer setHook(s.Registry, nil)

	create(s, "alone", img.Pinned, "--constraint", "node.hostname==node5", "--with-registry-auth", "--no-resolve-image")
	s.WaitFor(30*time.Second, "node5 has the image without a leader", func(context.Context) error {
		_, err := s.TryCLI(5, "image", "inspect", img.Pinned)
		return err
	})

	s.Check(s.Thaw(1))
	s.WaitRunning(1, "alone", 1, time.Minute)
}

// TestSharingFigures measures what a closed port and a large image cost.
func TestSharingFigures(t *testing.T) {
	s := e2e.NewSharingLab(t, 3)
	fetchLargeImage(s)
	fetchPastClosedPort(s)
}

func fetchPastClosedPort(s *e2e.SharingLab) {
	// timePull returns the time from a node's question to the registry until it asks for the last layer.
	timePull := func(name string) time.Duration {
		img := s.Registry.Add(name, 1<<20)
		create(s, name+"-first", img.Ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
		s.WaitRunning(1, name+"-first", 1, time.Minute)

		asked := make(chan time.Time, 100)
		setHook(s.Registry, func(_ *http.Request, node int) {
			if node == 3 {
				asked <- time.Now()
			}
		})
		create(s, name, img.Ref, "--constraint", "node.hostname==node3", "--with-registry-auth")
		s.WaitRunning(1, name, 1, time.Minute)

		began := <-asked
		last := began
		for len(asked) > 0 {
			last = <-asked
		}
		return last.Sub(began)
	}

	defer s.CloseCopyPort(1)()
	defer s.CloseCopyPort(2)()
	closed, again := timePull("closed"), timePull("again")
	if out, _ := s.TryCLI(3, "doctor"); !strings.Contains(out, s.Host(2).Addr+":7946/tcp") {
		s.T.Errorf("the doctor does not name the port:\n%s", out)
	}

	s.CLI(1, "swarm", "update", "--share-images=false")
	alone := timePull("alone")
	s.T.Logf("a pull takes %s without sharing, %s past a closed port, and %s the next time", alone, closed, again)
	if closed-alone > 1500*time.Millisecond {
		s.T.Errorf("the closed port costs %s, want at most 1.5s", closed-alone)
	}

	build(s, "swarm.alt/relayed:1", 8<<20)
	create(s, "relayed", "swarm.alt/relayed:1", "--mode", "global")
	s.WaitRunning(1, "relayed", 3, time.Minute)
}

func fetchLargeImage(s *e2e.SharingLab) {
	img := s.Registry.Add("large", 1<<30, 512<<20, 512<<20)
	create(s, "warm", "busybox:latest", "--mode", "global")
	s.WaitRunning(1, "warm", 3, time.Minute)
	idle := map[int]int{2: s.DaemonMemory(2, "RssAnon"), 3: s.DaemonMemory(3, "RssAnon")}

	create(s, "large", img.Ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.WaitRunning(1, "large", 1, 5*time.Minute)
	s.Registry.IsDown.Store(true)
	defer s.Registry.IsDown.Store(false)

	began, peak := time.Now(), map[int]int{}
	s.CLI(1, "service", "update", "--detach", "large",
		"--constraint-rm", "node.hostname==node2", "--constraint-add", "node.hostname==node3")
	s.WaitFor(5*time.Minute, "node3 has the image", func(context.Context) error {
		for n := range idle {
			peak[n] = max(peak[n], s.DaemonMemory(n, "RssAnon"))
		}

		_, err := s.TryCLI(3, "image", "inspect", img.Pinned)
		return err
	})

	for n, role := range map[int]string{2: "source", 3: "fetcher"} {
		more := float64(peak[n]-idle[n]) / 1000
		s.T.Logf("2 GB in %s: the %s has taken %.1f MB more than its %d kB", time.Since(began), role, more, idle[n])
		if more > 30 {
			s.T.Errorf("the %s has taken %.1f MB, want at most 30", role, more)
		}
	}
}
