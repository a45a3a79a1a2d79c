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

// deploy sends the requests of a `stack deploy` with one config and the services that use it. Like the client, it
// stops at the first error.
func deploy(ctx context.Context, h *host, services []swarm.ServiceSpec, page string) error {
	send := func(path string, body any) error {
		resp, err := h.request(ctx, http.MethodPost, path, body)
		if err == nil && resp.status >= http.StatusMultipleChoices {
			err = fmt.Errorf("%s: %d %s", path, resp.status, resp.message())
		}

		return err
	}
	stack := map[string]string{cluster.LabelStack: "shop"}
	spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "shop_page", Labels: stack}, Data: []byte(page)}
	var c swarm.Config
	var err error
	if h.get(ctx, "/configs/shop_page", &c) == nil {
		err = send(fmt.Sprintf("/configs/%s/update?version=%d", c.ID, c.Version.Index), spec)
	} else {
		err = send("/configs/create", spec)
	}
	if err != nil {
		return err
	}
	if err := h.get(ctx, "/configs/shop_page", &c); err != nil {
		return err
	}

	for _, s := range services {
		s.Labels = stack
		s.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{{
			ConfigID:   c.ID,
			ConfigName: "shop_page",
			File:       &swarm.ConfigReferenceFileTarget{Name: "/page"},
		}}
		var have swarm.Service
		path := "/services/create"
		if h.get(ctx, "/services/"+s.Name, &have) == nil {
			path = fmt.Sprintf("/services/%s/update?version=%d", have.ID, have.Version.Index)
		}

		if err := send(path, s); err != nil {
			return err
		}
	}

	return nil
}

// The leader crashes at each write of a deploy in turn. Repeating the deploy completes it, with exactly one new
// version of the changed config.
func TestTheLeaderDiesInADeploy(t *testing.T) {
	stride := int64(1)
	if testing.Short() {
		stride = 3
	}

	for write := int64(1); write <= 7; write += stride {
		runScenario(t, 3, 1, func(t *testing.T, w *world) {
			services := []swarm.ServiceSpec{serviceSpec("shop_a", "x", 2), serviceSpec("shop_b", "x", 2)}
			again := func(page string) {
				t.Helper()
				var err error
				for began := time.Now(); time.Since(began) < time.Minute; advanceTime(100 * time.Millisecond) {
					for _, h := range w.runningHosts() {
						err = deploy(t.Context(), h, services, page)
						if err == nil {
							return
						}
					}
				}

				t.Fatalf("the deploy never completes: %v", err)
			}
			again("one")
			w.mustSettle(t)
			leader := w.waitForLeader(t)
			leader.crashAt.Store(write)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			err := deploy(ctx, leader, services, "two")
			cancel()
			leader.crashAt.Store(0)
			leader.crash(false)
			leader.start()
			again("two")
			w.mustSettle(t)
			page, ok := w.snapshot().ConfigByName("shop_page")
			if !ok || page.VersionNumber() != 2 || string(page.Spec.Data) != "two" ||
				w.countServicesUsing(page.ID) != len(services) {
				t.Errorf("write %d, %v: %+v, used by %d", write, err, page, w.countServicesUsing(page.ID))
			}

			n := 0
			for range store.List[*cluster.Service](w.snapshot()) {
				n++
			}

			if n != len(services) {
				t.Errorf("write %d: %d services", write, n)
			}
		})
	}
}
