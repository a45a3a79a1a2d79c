package observe

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// stoppedServer has the log of a task that listens at 12:00:01, and is stopped at 12:00:12.
type stoppedServer struct{ client.APIClient }

func (stoppedServer) TaskLogs(_ context.Context, _ string, o client.TaskLogsOptions) (client.TaskLogsResult, error) {
	log := "listening on 3000\nnpm error signal SIGTERM\n"
	if o.Timestamps {
		log = "2027-01-01T12:00:01.000000000Z listening on 3000\n" +
			"2027-01-01T12:00:12.000000000Z npm error signal SIGTERM\n"
	}
	return io.NopCloser(strings.NewReader(log)), nil
}

func TestQuotedLogEndsBeforeShoalsOwnStop(t *testing.T) {
	r := &rollout{wantedAt: map[string]time.Time{}, outcome: cluster.Outcome{Reason: "cause"}}
	for second, desired := range map[int]swarm.TaskState{12: swarm.TaskStateRunning, 20: swarm.TaskStateReady} {
		r.services = []serviceView{{tasks: []swarm.Task{{ID: "t", DesiredState: desired}}}}
		r.noteWantedTasks(time.Date(2027, 1, 1, 12, 0, second, 0, time.UTC))
	}

	for kind, want := range map[cluster.FindingKind]string{
		cluster.FindingWrongPort:   "    | listening on 3000\n",
		cluster.FindingOutOfMemory: "    | listening on 3000\n    | npm error signal SIGTERM\n",
	} {
		var got strings.Builder
		f := cluster.Finding{Kind: kind, Message: "cause", TaskID: "t", WasRolledBack: true}
		r.printFindings(t.Context(), &got, stoppedServer{}, []cluster.Finding{f})
		if got.String() != want {
			t.Errorf("%s: got %q, want %q", kind, &got, want)
		}
	}
}

func TestOnlyANewlyUnusedPortGetsAWarning(t *testing.T) {
	unused := func(port string, isDown bool) shoalapi.StackService {
		f := cluster.Finding{Kind: cluster.FindingIdlePort, Message: "publishes container port " + port}
		return shoalapi.StackService{Name: "web", IsDown: isDown, Findings: []cluster.Finding{f}}
	}

	for name, c := range map[string]struct {
		now  shoalapi.StackService
		want bool
	}{
		"the same port":          {unused("443", false), false},
		"another port":           {unused("81", false), true},
		"a service that is down": {unused("443", true), true},
	} {
		var out strings.Builder
		r := Snapshot{services: []serviceView{{StackService: c.now}}}
		earlier := []shoalapi.StackService{unused("443", false)}
		r.WarnOfFindings(progress.New(streams.NewOut(io.Discard), &out), nil, earlier)
		if got := out.Len() > 0; got != c.want {
			t.Errorf("%s: got %q, want a warning: %t", name, &out, c.want)
		}
	}
}
