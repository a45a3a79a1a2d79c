package lab_test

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
)

// TestNodesShareImages follows a private registry's image and one of the swarm's own through five nodes.
func TestNodesShareImages(t *testing.T) {
	s := newSharingLab(t, 5)
	for n := 1; n <= 5; n++ {
		if out := s.on(n, "ss", "-Hltn", "sport = 7946"); out != "" {
			t.Errorf("the idle node%d listens: %s", n, out)
		}
	}

	s.askRegistryOnce()
	s.startWithoutRegistry()
	s.runOwnImages()
}

func (s *sharingLab) askRegistryOnce() {
	img := s.registry.add("once", 4<<20, 2<<20, 1<<20)
	s.create("once", img.ref, "--mode", "global", "--with-registry-auth")
	s.waitRunning(1, "once", 5, time.Minute)

	ratio := float64(s.registry.served(img)) / float64(img.size)
	s.t.Logf("the registry has served %.3f times the image to five nodes", ratio)
	if ratio > 1.2 {
		s.t.Errorf("the registry has served %.2f times the image, want at most 1.2", ratio)
	}
}

func (s *sharingLab) startWithoutRegistry() {
	img := s.registry.add("private", 1<<20)
	s.create("proved", img.ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.waitRunning(1, "proved", 1, time.Minute)

	wantRejected := func(name, reason string) {
		s.create(name, img.pinned, "--constraint", "node.hostname==node3", "--restart-condition", "none")
		s.waitTaskError(name, "Rejected", reason)
	}
	wantRejected("nologin", "pull access denied")

	s.registry.isDown.Store(true)
	defer s.registry.isDown.Store(false)

	wantRejected("noproof", "cannot pull")
	s.moveTo("proved", 2, 4)

	s.shoal(1, "swarm", "update", "--share-images=false")
	s.shoal(1, "service", "update", "--detach", "proved",
		"--constraint-rm", "node.hostname==node4", "--constraint-add", "node.hostname==node5")
	s.waitTaskError("proved", "Rejected", "cannot pull")
	s.shoal(1, "service", "rm", "proved")
	s.shoal(1, "swarm", "update", "--share-images=true")
}

func (s *sharingLab) runOwnImages() {
	for n := 1; n <= 5; n++ {
		s.on(n, "ip", "route", "add", "default", "dev", "lo") // a query needs a route to be counted
		defer s.on(n, "ip", "route", "delete", "default", "dev", "lo")
		s.on(n, "nft", "table inet dns { chain out { type filter hook output priority 0; "+
			"meta l4proto { tcp, udp } th dport 53 counter reject; }; }")
	}

	hasAsked := func(n int) bool { return !strings.Contains(s.on(n, "nft", "list table inet dns"), "packets 0 ") }
	own, other := s.build("swarm.alt/own:1", 1<<20), s.build("swarm.alt/other:1", 1<<20)
	s.create("other", "swarm.alt/other:1", "--constraint", "node.hostname==node1")
	s.create("own", "swarm.alt/own:1", "--mode", "global")
	s.waitRunning(1, "own", 5, time.Minute)
	s.wantRefusal(1, []string{"swarm.alt is no registry"}, "push", "swarm.alt/own:1")
	s.wantRefusal(2, []string{"No such image"}, "pull", "swarm.alt/missing")

	child := s.t.TempDir()
	s.check(os.WriteFile(filepath.Join(child, "Dockerfile"), []byte("FROM swarm.alt/own:1\nCOPY . /\n"), 0o644))
	s.wantRefusal(5, []string{"swarm.alt is no registry", "shoal pull"}, "build", "-q", child)
	s.shoal(5, "pull", "swarm.alt/own:1")
	s.shoal(5, "build", "-q", child)

	for n := 1; n <= 5; n++ {
		if hasAsked(n) {
			s.t.Errorf("node%d has sent a DNS query", n)
		}
	}

	s.wantRefusal(1, nil, "pull", "registry.test/control")
	if !hasAsked(1) {
		s.t.Error("the counter has missed the query for a registry")
	}

	s.refuseWorker(own, other)

	s.build("plain:1", 1<<20)
	s.create("plain", "plain:1", "--mode", "global")
	s.waitRunning(1, "plain", 5, time.Minute)
	s.wantRefusal(5, []string{"No such image"}, "image", "inspect", "plain:1") // the copy is not the node's own
}

// refuseWorker speaks as a worker that has a task of the image own, and neither runs nor keeps the image other.
func (s *sharingLab) refuseWorker(own, other string) {
	worker := 5
	for s.hasBlob(worker, other) { // a keeper
		worker--
	}
	s.wantRefusal(worker, []string{"its own tasks"}, "pull", "swarm.alt/other:1")

	identity, err := pki.LoadIdentity(filepath.Join(s.Host(worker).Data, "swarm"), nil)
	s.check(err)
	log := slog.New(slog.DiscardHandler)
	cfg := link.DialConfig{Identity: pki.NewHolder(identity), Dial: s.dialerOf(worker), Log: log}
	manager, err := link.Dial(s.t.Context(), s.Host(1).Addr+":2377", cfg)
	s.check(err)
	defer manager.Close()

	want := func(l *link.Link, status int, method, path, body string) string {
		req, err := http.NewRequestWithContext(s.t.Context(), method, "http://node"+path, strings.NewReader(body))
		s.check(err)
		req.Header.Set("Shoal-Fetcher", manager.Peer().NodeID) // believed only of managers
		resp, err := l.RoundTrip(req)
		s.check(err)
		defer resp.Body.Close()

		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != status {
			s.t.Errorf("%s %s %s: got %s %.200s, want %d", method, path, body, resp.Status, text, status)
		}
		return string(text)
	}

	// The worker's own manifest lists the other image's layers.
	manifest, err := os.ReadFile(s.blobFile(1, other))
	s.check(err)
	forged := digestOf(append(manifest, ' '))
	layer := s.topLayer(1, other)

	const sources = "/image/v1/leader/sources"
	want(manager, 403, "POST", sources, `{"Ref":"swarm.alt/own@`+other+`"}`)
	want(manager, 404, "POST", sources, `{"Ref":"swarm.alt/own@`+forged+`"}`)
	want(manager, 403, "POST", sources, `{"Ref":"docker.io/library/x@`+other+`","Proved":true}`)
	granted := want(manager, 200, "POST", sources, `{"Ref":"swarm.alt/own@`+own+`","Avoid":`+s.nodeIDs(2, 3, 4, 5)+`}`)
	if !strings.Contains(granted, manager.Peer().NodeID) {
		s.t.Fatalf("node1 is no source: %s", granted)
	}

	source, err := link.DialNode(s.t.Context(), s.Host(1).Addr+":7946", manager.Peer().NodeID, cfg)
	s.check(err)
	defer source.Close()

	relay := "/image/v1/relay/" + manager.Peer().NodeID + "/"
	for l, prefix := range map[*link.Link]string{source: "/image/v1/blobs/", manager: relay} {
		want(l, 200, "GET", prefix+own+"/"+s.topLayer(1, own), "")
		want(l, 404, "GET", prefix+own+"/"+layer, "")
		want(l, 403, "GET", prefix+other+"/"+layer, "")
		want(l, 403, "GET", prefix+forged+"/"+layer, "")
	}
	want(source, 404, "POST", "/image/v1/grant", "{}")
	want(manager, 400, "GET", relay+"..%2F..%2F..%2Fengine/info", "")
}

// TestSharingSurvivesFailures has a step for each way in which a fetch can fail.
func TestSharingSurvivesFailures(t *testing.T) {
	s := newSharingLab(t, 5)
	s.getWrongBytes()
	s.loseFirstInLine()
	s.loseSources()
	s.loseLeader()
}

func (s *sharingLab) getWrongBytes() {
	img := s.registry.add("wrong", 1<<20)
	s.create("wrong", img.ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.waitRunning(1, "wrong", 1, time.Minute)

	file := s.blobFile(2, img.layers[len(img.layers)-1])
	data, err := os.ReadFile(file)
	s.check(err)
	data[len(data)/2]++
	s.check(os.WriteFile(file, data, 0o644))

	s.moveTo("wrong", 2, 1)
	if log, _ := os.ReadFile(s.Host(1).Log); !strings.Contains(string(log), "it sent wrong bytes") {
		s.t.Error("node1 has not noticed the wrong bytes")
	}
	s.shoal(1, "service", "rm", "wrong")
}

func (s *sharingLab) loseFirstInLine() {
	img := s.registry.add("first", 4<<20)
	first := make(chan int, 1)
	var once sync.Once
	s.registry.setHook(func(r *http.Request, node int) {
		isFirst := false
		if strings.HasSuffix(r.URL.Path, img.layers[len(img.layers)-1]) {
			once.Do(func() { isFirst = true })
		}
		if isFirst {
			first <- node
			<-r.Context().Done()
		}
	})
	defer s.registry.setHook(nil)

	s.create("first", img.ref, "--mode", "global", "--constraint", "node.role==worker", "--with-registry-auth")
	lost := <-first
	s.waitFor(time.Minute, "the others wait for the first", func(context.Context) error {
		if links := s.on(lost, "ss", "-Htn", "state", "established", "sport = 7946"); strings.Count(links, "\n") < 2 {
			return fmt.Errorf("its links: %s", links)
		}
		return nil
	})

	s.check(s.Kill(s.t.Context(), lost))
	s.waitRunning(1, "first", 3, time.Minute, lost)
	if ratio := float64(s.registry.served(img)) / float64(img.size); ratio > 1.5 {
		s.t.Errorf("the registry has served %.2f times the image, want one node to take over", ratio)
	}

	s.shoal(1, "service", "rm", "first")
	s.switchOn(lost)
}

// loseSources switches off a source in the middle of a layer, for which the other resumes. The registry is down.
func (s *sharingLab) loseSources() {
	s.check(s.KillDaemon(s.t.Context(), 4)) // it forgets which nodes it avoids
	s.check(s.Start(s.t.Context(), 4))

	img := s.registry.add("dies", 16<<20)
	s.create("dies", img.ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.waitRunning(1, "dies", 1, time.Minute)
	s.moveTo("dies", 2, 3)

	s.registry.isDown.Store(true)
	defer s.registry.isDown.Store(false)

	s.check(s.ImpairLink(s.t.Context(), 4, lab.Impairment{Rate: "16mbit"}))
	before := map[int]int64{2: s.countBytes(2, "tx"), 3: s.countBytes(3, "tx"), 4: s.countBytes(4, "rx")}
	s.shoal(1, "service", "update", "--detach", "dies",
		"--constraint-rm", "node.hostname==node3", "--constraint-add", "node.hostname==node4")

	lost := 0
	s.waitFor(time.Minute, "a source has sent half the layer", func(context.Context) error {
		for _, n := range []int{2, 3} {
			if s.countBytes(n, "tx")-before[n] > 8<<20 {
				lost = n
				return nil
			}
		}
		return io.ErrNoProgress
	})

	s.check(s.Kill(s.t.Context(), lost))
	s.check(s.ClearImpairment(s.t.Context(), 4))
	s.waitRunning(1, "dies", 1, time.Minute, 1, 2, 3, 5)
	if got := s.countBytes(4, "rx") - before[4]; got > img.size*13/10 {
		s.t.Errorf("node4 has received %d bytes for an image of %d, want it to resume", got, img.size)
	}

	s.switchOn(lost)
}

func (s *sharingLab) loseLeader() {
	img := s.registry.add("alone", 1<<20)
	var once sync.Once
	s.registry.setHook(func(_ *http.Request, node int) {
		if node == 5 { // it has its task
			once.Do(func() { _ = s.Freeze(1) })
		}
	})
	defer s.registry.setHook(nil)

	s.create("alone", img.pinned, "--constraint", "node.hostname==node5", "--with-registry-auth", "--no-resolve-image")
	s.waitFor(30*time.Second, "node5 has the image without a leader", func(context.Context) error {
		_, err := s.tryShoal(5, "image", "inspect", img.pinned)
		return err
	})

	s.check(s.Thaw(1))
	s.waitRunning(1, "alone", 1, time.Minute)
}

// TestSharingFigures measures what a closed port and a large image cost.
func TestSharingFigures(t *testing.T) {
	s := newSharingLab(t, 3)
	s.fetchLargeImage()
	s.fetchPastClosedPort()
}

func (s *sharingLab) fetchPastClosedPort() {
	// timePull returns the time from a node's question to the registry until it asks for the last layer.
	timePull := func(name string) time.Duration {
		img := s.registry.add(name, 1<<20)
		s.create(name+"-first", img.ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
		s.waitRunning(1, name+"-first", 1, time.Minute)

		asked := make(chan time.Time, 100)
		s.registry.setHook(func(_ *http.Request, node int) {
			if node == 3 {
				asked <- time.Now()
			}
		})
		s.create(name, img.ref, "--constraint", "node.hostname==node3", "--with-registry-auth")
		s.waitRunning(1, name, 1, time.Minute)

		began := <-asked
		last := began
		for len(asked) > 0 {
			last = <-asked
		}
		return last.Sub(began)
	}

	defer s.closeCopyPort(1)()
	defer s.closeCopyPort(2)()
	closed, again := timePull("closed"), timePull("again")
	if out, _ := s.tryShoal(3, "doctor"); !strings.Contains(out, s.Host(2).Addr+":7946/tcp") {
		s.t.Errorf("the doctor does not name the port:\n%s", out)
	}

	s.shoal(1, "swarm", "update", "--share-images=false")
	alone := timePull("alone")
	s.t.Logf("a pull takes %s without sharing, %s past a closed port, and %s the next time", alone, closed, again)
	if closed-alone > 1500*time.Millisecond {
		s.t.Errorf("the closed port costs %s, want at most 1.5s", closed-alone)
	}

	s.build("swarm.alt/relayed:1", 8<<20)
	s.create("relayed", "swarm.alt/relayed:1", "--mode", "global")
	s.waitRunning(1, "relayed", 3, time.Minute)
}

func (s *sharingLab) fetchLargeImage() {
	img := s.registry.add("large", 1<<30, 512<<20, 512<<20)
	s.create("warm", "busybox:latest", "--mode", "global")
	s.waitRunning(1, "warm", 3, time.Minute)
	idle := map[int]int{2: s.daemonMemory(2, "RssAnon"), 3: s.daemonMemory(3, "RssAnon")}

	s.create("large", img.ref, "--constraint", "node.hostname==node2", "--with-registry-auth")
	s.waitRunning(1, "large", 1, 5*time.Minute)
	s.registry.isDown.Store(true)
	defer s.registry.isDown.Store(false)

	began, peak := time.Now(), map[int]int{}
	s.shoal(1, "service", "update", "--detach", "large",
		"--constraint-rm", "node.hostname==node2", "--constraint-add", "node.hostname==node3")
	s.waitFor(5*time.Minute, "node3 has the image", func(context.Context) error {
		for n := range idle {
			peak[n] = max(peak[n], s.daemonMemory(n, "RssAnon"))
		}

		_, err := s.tryShoal(3, "image", "inspect", img.pinned)
		return err
	})

	for n, role := range map[int]string{2: "source", 3: "fetcher"} {
		more := float64(peak[n]-idle[n]) / 1000
		s.t.Logf("2 GB in %s: the %s has taken %.1f MB more than its %d kB", time.Since(began), role, more, idle[n])
		if more > 30 {
			s.t.Errorf("the %s has taken %.1f MB, want at most 30", role, more)
		}
	}
}
