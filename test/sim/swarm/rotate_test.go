//go:build !race

package swarm

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// countServicesUsing returns the number of services that use a secret or config.
func (w *world) countServicesUsing(file string) (n int) {
	for s := range store.List[*cluster.Service](w.snapshot()) {
		for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
			if id == file {
				n++
			}
		}
	}
	return n
}

// The leader crashes at each write of a secret rotation in turn. The rotation is atomic, and repeating it yields only
// one new version.
func TestTheLeaderDiesInARotation(t *testing.T) {
	stride := int64(1)
	if testing.Short() {
		stride = 2
	}

	for write := int64(1); write <= 4; write += stride {
		runScenario(t, 3, 1, func(t *testing.T, w *world) {
			const services = 3
			w.retryRequest(t, http.MethodPost, "/secrets/create", swarm.SecretSpec{
				Annotations: swarm.Annotations{Name: "pass"},
				Data:        []byte("one"),
			})
			first, ok := w.snapshot().SecretByName("pass")
			if !ok {
				t.Fatal("there is no secret")
			}

			for i := range services {
				spec := serviceSpec(fmt.Sprint("web", i), "x", 2)
				spec.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{
					SecretID:   first.ID,
					SecretName: "pass",
					File:       &swarm.SecretReferenceFileTarget{Name: "pass"},
				}}
				w.retryRequest(t, http.MethodPost, "/services/create", spec)
			}

			w.mustSettle(t)

			leader := w.waitForLeader(t)
			leader.crashAt.Store(write)
			rotation := struct{ Data []byte }{[]byte("two")}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			_, err := leader.request(ctx, http.MethodPost, "/shoal/v1/secrets/pass/rotate", rotation)
			cancel()
			leader.crashAt.Store(0)
			leader.crash(false)
			leader.start()
			w.mustSettle(t)
			now, _ := w.snapshot().SecretByName("pass")
			if got := w.countServicesUsing(now.ID); got != services {
				t.Errorf("write %d, %v: %d services have the secret that has the name", write, err, got)
			}

			w.retryRequest(t, http.MethodPost, "/shoal/v1/secrets/pass/rotate", rotation)
			w.mustSettle(t)
			now, _ = w.snapshot().SecretByName("pass")
			if now.ID == first.ID || now.Number != 2 || w.countServicesUsing(now.ID) != services {
				t.Errorf("write %d: version %d, %d services have it", write, now.Number, w.countServicesUsing(now.ID))
			}

			for s := range store.List[*cluster.Service](w.snapshot()) {
				if s.PreviousSpec == nil || s.PreviousSpec.TaskTemplate.ContainerSpec.Secrets[0].SecretID != first.ID {
					t.Errorf("write %d: %s cannot go back", write, s.Spec.Name)
				}
			}
		})
	}
}
