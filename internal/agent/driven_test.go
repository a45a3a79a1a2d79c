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
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/store"
)

// driven makes the secret s1, whose value a driver has.
func (b *bench) driven(tmpl *swarm.Driver) {
	b.t.Helper()
	b.update(func(tx *store.Tx) {
		s := &cluster.Secret{}
		s.ID, s.Spec.Name, s.Spec.Driver, s.Spec.Templating = "s1", "pass", &swarm.Driver{Name: "vault"}, tmpl
		tx.Write(store.Create(s))
	})
	b.config("c1", "page", `{{secret "password"}}`, &swarm.Driver{Name: "golang"})
}

// TestADriverGivesEachTaskItsSecret has a driver that takes its time.
func TestADriverGivesEachTaskItsSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		eng := fake.New()
		t.Cleanup(eng.Close)
		if err := eng.Offer("hello:1"); err != nil {
			t.Fatal(err)
		}

		b.use = eng
		var asked []string
		b.driver = func(_ context.Context, s *cluster.Secret, task *cluster.Task) ([]byte, error) {
			asked = append(asked, s.Spec.Name+" for "+task.ID)
			time.Sleep(3 * time.Second)
			return []byte("for " + task.ID + " on {{.Node.Hostname}}"), nil
		}
		b.driven(&swarm.Driver{Name: "golang"})
		b.agent()
		for _, id := range []string{"a", "b"} {
			b.create(withFiles(id))
			b.until("the task says what it waits for", func() bool { return b.status(id).Err == "waiting for 1 secret from the manager" })
			st := b.await(id, swarm.TaskStateRunning)
			if st.Err != "" {
				t.Errorf("a task that runs says %q", st.Err)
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

		// A new session asks for no task whose container is there.
		b.link.Close()
		settle(10 * time.Second)
		if want := []string{"pass for a", "pass for b"}; !slices.Equal(asked, want) {
			t.Errorf("the driver was asked %q, want %q", asked, want)
		}
	})
}

func TestATaskSaysWhyItsDriverGaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.driver = func(context.Context, *cluster.Secret, *cluster.Task) ([]byte, error) {
			return nil, errors.New("plugin vault: sealed")
		}
		b.driven(nil)
		b.agent()
		b.create(withFiles("a"))
		if st := b.await("a", swarm.TaskStateRejected); st.Err != "secret pass: manager m1: plugin vault: sealed" {
			t.Errorf("the task says %q", st.Err)
		}

		// One that hangs has a deadline, and a task that is not wanted any more does not wait for it.
		b.driver = func(ctx context.Context, _ *cluster.Secret, _ *cluster.Task) ([]byte, error) {
			<-ctx.Done()
			return nil, fmt.Errorf("plugin vault: %w", ctx.Err())
		}
		b.create(withFiles("b"), withFiles("c"))
		settle(5 * time.Second)
		b.desire("c", swarm.TaskStateShutdown)
		began := time.Now()
		b.await("c", swarm.TaskStateShutdown)
		if d := time.Since(began); d > 2*time.Second {
			t.Errorf("a task that waits for its secret needed %v to stop", d)
		}

		if st := b.await("b", swarm.TaskStateRejected); !strings.Contains(st.Err, "deadline exceeded") {
			t.Errorf("the task says %q", st.Err)
		}
	})
}
