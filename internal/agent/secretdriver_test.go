package agent_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
)

// createDriverSecret creates the driver-backed secret s1, and the config c1 that refers to it.
func (f *fixture) createDriverSecret(tmpl *swarm.Driver) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		s := &cluster.Secret{}
		s.ID = "s1"
		s.Spec.Name = "pass"
		s.Spec.Driver = &swarm.Driver{Name: "vault"}
		s.Spec.Templating = tmpl
		tx.Write(store.Create(s))
	})
	f.createConfig("c1", "page", `{{secret "password"}}`, &swarm.Driver{Name: "golang"})
}

// The driver in this test is slow, so the tasks have to wait for it.
func TestADriverGivesEachTaskItsSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		eng := fake.New()
		t.Cleanup(eng.Close)
		if err := eng.AddRemoteImage("hello:1"); err != nil {
			t.Fatal(err)
		}

		f.customEngine = eng
		var asked []string
		f.secretDriver = func(_ context.Context, s *cluster.Secret, task *cluster.Task) ([]byte, error) {
			asked = append(asked, s.Spec.Name+" for "+task.ID)
			time.Sleep(3 * time.Second)
			return []byte("for " + task.ID + " on {{.Node.Hostname}}"), nil
		}
		f.createDriverSecret(&swarm.Driver{Name: "golang"})
		f.startAgent()
		for _, id := range []string{"a", "b"} {
			f.createTasks(taskWithFiles(id))
			f.waitUntil("the task says what it waits for", func() bool {
				return f.status(id).Err == "waiting for 1 secret from the manager"
			})
			st := f.waitForState(id, swarm.TaskStateRunning)
			if st.Err != "" {
				t.Errorf("a running task reports %q", st.Err)
			}

			want := []engine.File{
				{
					Target: "/run/secrets/password",
					UID:    7,
					GID:    8,
					Mode:   0o400,
					Data:   []byte("for " + id + " on host1"),
				},
				{Target: "/etc/page", Mode: 0o444, Data: []byte("for " + id + " on {{.Node.Hostname}}")},
			}
			if d := cmp.Diff(want, eng.Files(st.ContainerStatus.ContainerID)); d != "" {
				t.Error(d)
			}
		}

		// A new session does not call the driver for tasks that already have a container.
		f.link.Close()
		settle(10 * time.Second)
		if want := []string{"pass for a", "pass for b"}; !slices.Equal(asked, want) {
			t.Errorf("the driver was asked %q, want %q", asked, want)
		}
	})
}

func TestATaskSaysWhyItsDriverGaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.secretDriver = func(context.Context, *cluster.Secret, *cluster.Task) ([]byte, error) {
			return nil, errors.New("plugin vault: sealed")
		}
		f.createDriverSecret(nil)
		f.startAgent()
		f.createTasks(taskWithFiles("a"))
		st := f.waitForState("a", swarm.TaskStateRejected)
		if st.Err != "secret pass: manager m1: plugin vault: sealed" {
			t.Errorf("the task reports %q", st.Err)
		}

		// A hanging driver times out, and does not delay a task's shutdown.
		f.secretDriver = func(ctx context.Context, _ *cluster.Secret, _ *cluster.Task) ([]byte, error) {
			<-ctx.Done()
			return nil, fmt.Errorf("plugin vault: %w", ctx.Err())
		}
		f.createTasks(taskWithFiles("b"), taskWithFiles("c"))
		settle(5 * time.Second)
		f.setDesired("c", swarm.TaskStateShutdown)
		began := time.Now()
		f.waitForState("c", swarm.TaskStateShutdown)
		if d := time.Since(began); d > 2*time.Second {
			t.Errorf("a task that waits for its secret needed %v to stop", d)
		}

		if st := f.waitForState("b", swarm.TaskStateRejected); !strings.Contains(st.Err, "deadline exceeded") {
			t.Errorf("the task reports %q", st.Err)
		}
	})
}

func TestCredentialsArriveDuringADriverCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		respond := make(chan struct{})
		f.secretDriver = func(context.Context, *cluster.Secret, *cluster.Task) ([]byte, error) {
			<-respond
			return []byte("value"), nil
		}
		f.createDriverSecret(nil)
		f.startAgent()
		f.createTasks(taskWithFiles("a"))
		f.waitForState("a", swarm.TaskStatePreparing)

		f.update(func(tx *store.Tx) { tx.Write(store.Create(&cluster.Credentials{ID: "svc"})) })
		settle(time.Second)
		close(respond)
		f.waitForState("a", swarm.TaskStateRunning)
	})
}
