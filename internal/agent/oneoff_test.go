package agent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
)

func newFixtureWithEngine(t *testing.T) (*fixture, *fake.Engine) {
	f, eng := newFixture(t), fake.New()
	t.Cleanup(eng.Close)
	if err := eng.AddRemoteImage("hello:1"); err != nil {
		t.Fatal(err)
	}

	f.customEngine = eng
	return f, eng
}

func oneOffTask(id string) *cluster.Task {
	t := newTask(id, 0)
	t.Slot, t.DesiredState, t.Side = 0, swarm.TaskStateComplete, &cluster.Side{Kind: cluster.SideRun}
	t.Spec.ContainerSpec.Args = []string{"sleep"}
	return t
}

func TestOneOffCommandLivesAsLongAsItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, eng := newFixtureWithEngine(t)
		stop := f.startAgent()
		f.createTasks(oneOffTask("used"), oneOffTask("abandoned"))
		id := f.waitForState("used", swarm.TaskStateReady).ContainerStatus.ContainerID

		keepFor := func(d time.Duration, attached, wantRunning bool) {
			t.Helper()
			for range d / (20 * time.Second) {
				if err := f.agent.KeepCommand("used", attached); err != nil {
					t.Fatal(err)
				}
				settle(20 * time.Second)
			}
			if info, err := eng.Inspect(t.Context(), id); err != nil || info.State.Running != wantRunning {
				t.Fatalf("got %+v and %v, want running: %t", info.State, err, wantRunning)
			}
		}

		keepFor(time.Minute, false, false)
		if got := f.status("abandoned"); got.State != swarm.TaskStateRejected {
			t.Errorf("without a client: got %+v, want rejected", got)
		}

		keepFor(time.Minute, true, true)
		stop()
		f.startAgent()
		settle(5 * time.Second)
		f.setDown(true)
		keepFor(time.Minute, true, true)

		settle(cluster.ClientTimeout)
		keepFor(0, true, false)
		f.setDown(false)
		if got := f.waitForState("used", swarm.TaskStateFailed); !strings.Contains(got.Err, "client has been gone") {
			t.Errorf("got %+v, want the reason", got)
		}

		if err := f.agent.KeepCommand("unknown", true); !errdefs.IsNotFound(err) {
			t.Errorf("got %v, want NotFound", err)
		}
	})
}

func TestSecretsBecomeVariables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, eng := newFixtureWithEngine(t)
		f.createSecret("text", "text", "{{.Service.Name}}\n", &swarm.Driver{Name: "golang"})
		f.createSecret("binary", "binary", "a\x00", nil)
		f.startAgent()

		for _, secret := range []string{"text", "binary"} {
			task := newTask(secret, 0)
			c := task.Spec.ContainerSpec
			c.Args, c.Env = []string{"sleep"}, []string{"OWN=1"}
			for _, target := range []string{"env:KEY", "env:OWN"} {
				file := &swarm.SecretReferenceFileTarget{Name: target, UID: "7", Mode: 0o400}
				c.Secrets = append(c.Secrets, &swarm.SecretReference{SecretID: secret, SecretName: secret, File: file})
			}
			f.createTasks(task)
		}

		id := f.waitForState("text", swarm.TaskStateRunning).ContainerStatus.ContainerID
		if diff := cmp.Diff([]engine.File{engine.VariableFile("KEY", []byte("web"))}, eng.Files(id)); diff != "" {
			t.Error(diff)
		}
		if got := f.waitForState("binary", swarm.TaskStateRejected); !strings.Contains(got.Err, "NUL") {
			t.Errorf("got %+v, want the reason", got)
		}
	})
}
