//go:build !race

package swarm

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// deployBuild builds a tag on a manager, and creates a service of it through that manager. It returns the image's ID.
func (w *world) deployBuild(t *testing.T, h *host, name string) string {
	t.Helper()
	tag := name + ":1"
	if err := h.images.AddImage(tag); err != nil {
		t.Fatal(err)
	}

	spec := serviceSpec(name, name, 1)
	spec.TaskTemplate.ContainerSpec.Image = tag
	others := slices.DeleteFunc(slices.Clone(w.hosts), func(other *host) bool { return other == h })
	w.retryRequest(t, http.MethodPost, "/services/create", spec, others...)

	advanceTime(10 * time.Second)
	img, ok := w.snapshot().ImageByRef(tag)
	if !ok {
		t.Fatalf("%s has no record", tag)
	}

	if _, err := h.images.RemoveImage(t.Context(), tag, false); err != nil { // from here on only keepers have it
		t.Fatal(err)
	}
	return img.ID
}

// wantCopies checks that so many running hosts keep the image, and that the record names exactly these.
func (w *world) wantCopies(t *testing.T, id string, want int) (keepers []*host) {
	t.Helper()
	var onDisk []string
	for _, h := range w.hostsKeeping(id) {
		if h.daemon() != nil {
			keepers, onDisk = append(keepers, h), append(onDisk, h.id())
		}
	}
	slices.Sort(onDisk)

	var recorded []string
	if img, ok := store.Get[*cluster.Image](w.snapshot(), id); ok {
		recorded = w.snapshot().ReadyHolders(img)
	}
	if len(onDisk) != want || !slices.Equal(onDisk, recorded) {
		t.Fatalf("the image is on %v and recorded on %v, want %d copies", onDisk, recorded, want)
	}
	return keepers
}

// slowHeartbeats makes long stretches of time cheap to simulate.
func (w *world) slowHeartbeats(t *testing.T) {
	t.Helper()
	advanceTime(time.Second)
	sw := w.snapshot().Swarm()
	spec := sw.Spec
	spec.Dispatcher = swarm.DispatcherConfig{HeartbeatPeriod: 20 * time.Second}
	w.retryRequest(t, http.MethodPost, fmt.Sprintf("/swarm/update?version=%d", sw.Version.Index), spec)
}

func TestLostNodesLeaveThreeCopiesAgain(t *testing.T) {
	runScenario(t, 1, 4, func(t *testing.T, w *world) {
		w.slowHeartbeats(t)
		id := w.deployBuild(t, w.hosts[0], "app")
		keepers := w.wantCopies(t, id, 3)

		keepers[1].crash(true)
		advanceTime(8 * time.Minute)
		w.wantCopies(t, id, 2)
		advanceTime(3 * time.Minute)
		again := w.wantCopies(t, id, 3)

		// With one copy left nobody waits. The first loss is back, and is asked in time for the copy that it still has.
		keepers[1].start()
		again[1].crash(true)
		again[2].crash(true)
		advanceTime(3 * time.Minute)
		w.wantCopies(t, id, 3)
	})
}

func TestAnImageGoesAnHourAfterItsLastUse(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		w.slowHeartbeats(t)
		used, unused := w.deployBuild(t, w.hosts[0], "used"), w.deployBuild(t, w.hosts[0], "unused")
		w.retryRequest(t, http.MethodDelete, "/services/unused", nil)

		advanceTime(cluster.ImageGrace - time.Minute)
		w.wantCopies(t, unused, 2)
		advanceTime(2 * time.Minute)
		w.wantCopies(t, unused, 0)
		w.wantCopies(t, used, 2)
	})
}

func TestACopyThatTheRecordsLackIsFound(t *testing.T) {
	runScenario(t, 1, 3, func(t *testing.T, w *world) {
		id := w.deployBuild(t, w.hosts[0], "app")
		keepers := w.wantCopies(t, id, 3)
		stranger := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return !slices.Contains(keepers, h) })]

		for _, h := range keepers {
			h.stop()
			_ = h.images.ReleaseImage(t.Context(), id) // a fake never fails
		}
		for _, h := range keepers {
			h.start()
		}

		advanceTime(2 * time.Minute)
		w.wantCopies(t, id, 0)
		if _, ok := store.Get[*cluster.Image](w.snapshot(), id); !ok {
			t.Fatal("the record of the lost image is gone")
		}

		alerts := slices.Collect(store.List[*cluster.Alert](w.snapshot()))
		if !slices.ContainsFunc(alerts, isLostImage) {
			t.Errorf("no critical alert about the image fires among %+v", alerts)
		}

		if err := stranger.images.AddImage("app:1"); err != nil {
			t.Fatal(err)
		}
		advanceTime(2 * time.Minute)
		w.wantCopies(t, id, 3)
	})
}

func isLostImage(a *cluster.Alert) bool {
	return a.Rule == "image-copies" && a.Level == cluster.AlertCritical && !a.FiredAt.IsZero()
}

func TestNoUsedImageIsCollected(t *testing.T) {
	seeds := uint64(3)
	if testing.Short() {
		seeds = 1
	}

	for seed := range seeds {
		runScenario(t, 3, 3, func(t *testing.T, w *world) {
			rng := rand.New(rand.NewPCG(seed, 0))
			leader := w.waitForLeader(t)
			follower := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h != leader })]
			id := w.deployBuild(t, follower, "app")

			for range 15 {
				h := w.hosts[rng.IntN(len(w.hosts))]
				switch rng.IntN(4) {
				case 0:
					h.crash(rng.IntN(2) == 0)
				case 1:
					w.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityDrain })
				default:
					h.start()
				}

				for range rng.IntN(15) {
					advanceTime(time.Second)
					if kept := len(w.hostsKeeping(id)); kept < cluster.ImageCopies {
						t.Fatalf("seed %d: only %d disks keep the image", seed, kept)
					}
				}
			}

			for _, h := range w.hosts {
				h.start()
			}
			advanceTime(time.Minute)
			if img, _ := store.Get[*cluster.Image](w.snapshot(), id); len(w.snapshot().ReadyHolders(img)) != 3 {
				t.Errorf("seed %d: got the holders %v, want three", seed, img.Holders)
			}
		})
	}
}

func TestAReturningNodeKeepsItsOldCopyForAnHour(t *testing.T) {
	runScenario(t, 1, 3, func(t *testing.T, w *world) {
		w.slowHeartbeats(t)
		id := w.deployBuild(t, w.hosts[0], "app")
		replaced := w.wantCopies(t, id, 3)[1]
		replaced.crash(true)
		advanceTime(12 * time.Minute)
		w.wantCopies(t, id, 3)

		replaced.start()
		advanceTime(cluster.ImageGrace - time.Minute)
		if !slices.Contains(w.hostsKeeping(id), replaced) {
			t.Error("the copy went before the hour was over")
		}

		advanceTime(2 * time.Minute)
		w.wantCopies(t, id, 3)
	})
}
