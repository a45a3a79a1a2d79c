package observe

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestAdviceOnAnOutageCoversIt(t *testing.T) {
	for _, c := range []struct {
		length time.Duration
		state  cluster.RevisionState
		want   string
	}{
		{31 * time.Second, cluster.RevisionLive, "shoal.queue.timeout=40s"},
		{110 * time.Second, cluster.RevisionLive, "shoal.queue.timeout=120s"},
		{3 * time.Minute, cluster.RevisionFailed, "shoal.ready.timeout=1m"},
		{3 * time.Minute, cluster.RevisionLive, "pre_start hook"},
	} {
		if got := adviseOnOutage(c.length, c.state); !strings.Contains(got, c.want) {
			t.Errorf("%s in a revision that is %s: got %q, want %q in it", c.length, c.state, got, c.want)
		}
	}
}

func TestAFailedReleaseIsNoReasonForALongerQueue(t *testing.T) {
	if got := adviseOnOutage(80*time.Second, cluster.RevisionFailed); got != "" {
		t.Errorf("got %q, want no advice", got)
	}
}

func TestEachServiceThatIsDownIsNamedOnce(t *testing.T) {
	var out strings.Builder
	r := &rollout{stack: "shop", lastLive: 1, outages: newOutageLog(progress.New(streams.NewOut(io.Discard), &out))}

	for _, name := range []string{"web1", "web2", "web3"} {
		r.services = append(r.services, serviceView{StackService: shoalapi.StackService{Name: name}})
	}
	for _, seconds := range [][]time.Duration{{29, 30}, {30, 31}, {60, 61, 30}} {
		for i, length := range seconds {
			r.services[i].Outage = &shoalapi.Outage{Length: length * time.Second, Patience: time.Minute}
		}
		for _, s := range r.services {
			r.announceOutage(s)
		}
	}

	got := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"web2 has been down for 30 s", "web1 is down too.", "web3 has been down for 30 s"} {
		if !strings.Contains(got, want) || strings.Count(got, "web") != 3 {
			t.Errorf("got %q, want %q in it, and each name once", got, want)
		}
	}
}

func TestAnOutageForAHookIsAnnouncedOnce(t *testing.T) {
	var out strings.Builder
	r := &rollout{stack: "shop", lastLive: 1, outages: newOutageLog(progress.New(streams.NewOut(io.Discard), &out))}

	var s serviceView
	s.Name, s.Steps = "shop_web", shoalapi.Steps{Held: true, Steps: []shoalapi.Step{{Task: "a"}}}
	for _, seconds := range []time.Duration{29, 30, 31} {
		s.Outage = &shoalapi.Outage{Length: seconds * time.Second}
		r.announceOutage(s)
	}

	const want = "WARNING: shop_web has been down for 30 s, and requests to it fail. Shoal waits\n" +
		"  for as long as its pre_start hook runs.\n" +
		"To stop the hook, and go back:\n  shoal service rollback shop_web\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestAnOutageEndsWithTheFirstTaskThatRuns(t *testing.T) {
	log, began := newOutageLog(nil), time.Now()

	var s serviceView
	s.Outage = &shoalapi.Outage{Length: 29 * time.Second}
	log.note(s, began.Add(29*time.Second))

	running := swarm.TaskStatus{State: swarm.TaskStateRunning, Timestamp: began.Add(31 * time.Second)}
	s.Outage, s.tasks = nil, []swarm.Task{{Status: running}}
	log.note(s, began.Add(33*time.Second))

	if got := log.longest[""]; got != 31*time.Second {
		t.Errorf("got %s, want 31s", got)
	}
}
