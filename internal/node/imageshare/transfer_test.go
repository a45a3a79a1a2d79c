//go:build !race

package imageshare

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

var workers = []string{"a", "b", "c", "d", "e", "f"}

func TestOneNodeAsksTheRegistry(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		s.wantText(s.fetchInTurn(pinnedApp, workers...)(), "from the registry, from a, from a, from a, from a, from b")

		time.Sleep(grantLifetime + time.Second)
		for id, n := range s.nodes {
			if n.isListening() {
				t.Errorf("node %s listens a minute after the last fetch", id)
			}
		}
	})
}

func TestTheNextInLineTakesOver(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		results := s.fetchInTurn(pinnedApp, workers...)
		time.Sleep(50 * time.Second)

		s.nodes["a"].isDead.Store(true) // the spares' grants must outlast their minute
		s.wantText(results(), "dead, from the registry, from b, from b, from b, from b")
		time.Sleep(time.Minute) // until the dead node's links have ended
	})
}

func TestASourceWithoutProgressIsLeft(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		stuck := s.nodes["a"].Begin(s.t.Context(), engine.Fetch{
			Image: describePulled("docker.io/corp/app", appDigest), Service: "web", Proved: true,
		})
		defer stuck.End(false)
		_, _ = stuck.Open(s.t.Context(), appDigest, 0, false) // it is the first, and gets no source

		began := time.Now()
		s.wantText(s.nodes["b"].fetch(pinnedApp), "from the registry")
		if waited := time.Since(began) - time.Minute; waited < maxIdle || waited > maxIdle+2*holdTime {
			t.Errorf("it has waited for %s, want about %s", waited, maxIdle)
		}
	})
}

// A source that fails and begins anew stands behind its readers, who must not wait for it.
func TestAFetchThatBeginsAnewIsNotWaitedFor(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		ctx := s.t.Context()
		f := engine.Fetch{Image: describePulled("corp/app", appDigest), Service: "web", Proved: true}
		first := s.nodes["a"].Begin(ctx, f)
		_, _ = first.Open(ctx, appDigest, 0, false) // it gets no source

		began := time.Now()
		results := s.fetchInTurn(pinnedApp, "b")
		defer s.nodes["a"].Begin(ctx, f).End(false)
		first.End(false)

		s.wantText(results(), "from the registry")
		s.wantText(fmt.Sprint(time.Since(began)-time.Minute), "100ms")
	})
}

func TestAJoinedImageComesFromItsParts(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addImage()
		change(s.records, appDigest, func(img *cluster.Image) {
			img.Parts = []cluster.ImagePart{{Node: "a"}, {Node: "b"}, {Node: "c"}, {Node: "d"}}
		})
		for _, id := range workers {
			s.nodes[id].has.Store(true)
		}

		var got sourcesResponse
		req := sourcesRequest{Ref: swarmApp, Whole: true}
		must(s.t, s.nodes["m"].askLeader(s.t.Context(), swarmApp, pathSources, req, &got))
		if len(got.Sources) != 4 {
			t.Errorf("got %v, want the node of each part", got.Sources)
		}
	})
}

func TestAClosedPortCostsOneSecondOnce(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		s.fetchInTurn(pinnedApp, "a", "b", "c")()
		for _, n := range s.nodes {
			n.isClosed.Store(true)
		}

		for _, want := range []time.Duration{dialTimeout, 0} {
			began := time.Now()
			s.wantText(s.nodes["d"].fetch(pinnedApp), "from the registry")
			s.wantText(fmt.Sprint(time.Since(began)-time.Minute), want.String())
			synctest.Wait()
		}

		s.wantText(fmt.Sprint(s.nodes["d"].Blocked()), "[a:7946 b:7946 c:7946]")
		time.Sleep(avoidFor)
		s.wantText(fmt.Sprint(s.nodes["d"].Blocked()), "[]")
	})
}

func TestTheSwarmsImageComesByRelayOrIsWaitedFor(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addImage("a", "b")
		s.addService("web", swarmApp, workers...)
		s.nodes["a"].has.Store(true)
		s.nodes["a"].isClosed.Store(true)
		s.nodes["b"].isDead.Store(true)
		s.wantText(s.nodes["c"].fetch(swarmApp), "from a")

		s.nodes["c"].has.Store(false)
		for _, id := range []string{"a", "b"} {
			change(s.records, id, func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		}
		s.wantText(s.nodes["d"].fetch(swarmApp), "a (down), b (down) cannot give image swarm.alt/app")

		change(s.records, appDigest, func(img *cluster.Image) { img.Holders = nil })
		s.wantText(s.nodes["d"].fetch(swarmApp), "no node has image swarm.alt/app: build or load it again")
	})
}

func TestWithoutALeader(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addService("web", pinnedApp, workers...)
		s.addService("own", swarmApp, workers...)
		s.leader.Store(nil)

		began := time.Now()
		s.wantText(s.nodes["a"].fetch(pinnedApp), "from the registry")
		s.wantText(fmt.Sprint(time.Since(began)-time.Minute), leaderTimeout.String())
		s.wantText(s.nodes["b"].fetch(swarmApp), errNoLeader.Error())

		// A new leader goes by the tasks, and asks no node of an older version.
		s.electLeader()
		s.nodes["b"].has.Store(true)
		change(s.records, "b", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		for _, id := range []string{"web.a", "web.b"} {
			change(s.records, id, func(t *cluster.Task) { t.RunningAt = time.Now() })
		}

		s.wantText(s.nodes["c"].fetch(pinnedApp), "from a")
		if s.nodes["b"].isListening() {
			t.Error("the node that is down was granted a fetch")
		}
	})
}

func TestARejectedSourceIsReplacedAndAvoided(t *testing.T) {
	inSwarm(t, func(s *testSwarm) {
		s.addImage("a", "b")
		s.addService("web", swarmApp, workers...)
		s.nodes["a"].has.Store(true)
		s.nodes["b"].has.Store(true)

		transfer := s.nodes["c"].Begin(s.t.Context(), engine.Fetch{Image: describePulled("swarm.alt/app", appDigest)})
		for _, want := range []string{"om a", "om b"} {
			blob, err := transfer.Open(s.t.Context(), appDigest, 2, true)
			must(s.t, err)
			text, _ := io.ReadAll(blob)
			s.wantText(string(text), want)

			blob.Reject(errors.New("wrong bytes"))
			blob.Close()
		}

		_, err := transfer.Open(s.t.Context(), appDigest, 2, true)
		s.wantText(fmt.Sprint(err), "no node gives image swarm.alt/app (a: wrong bytes; b: wrong bytes)")
		transfer.End(false)

		s.wantText(s.nodes["d"].fetch(swarmApp), "from a")
		synctest.Wait()
		s.wantText(s.nodes["c"].fetch(swarmApp), "from d")
	})
}
