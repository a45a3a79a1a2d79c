package dispatch_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// This test runs outside synctest, with writers and the server truly in parallel. No change may be lost between the
// server's events and its snapshot, and no frame may carry a version before that version's changes were sent.
func TestNothingIsLostBesideWriters(t *testing.T) {
	const writers, each = 4, 400
	w := newWorld(t, "m1", "n1", "n2")
	srv := w.startLeader()
	sess := mustOpen(t, w.dial(srv, "n1"))
	var createdAt sync.Map // task ID -> store version
	var wg sync.WaitGroup
	for g := range writers {
		wg.Go(func() {
			for i := range each {
				node, addr := "n1", 0
				if i%8 == 0 {
					node, addr = "n2", 1+g*each/8+i/8
				}

				rec := newTask(fmt.Sprintf("t%d-%d", g, i), node, addr)
				index, err := w.store.Update(context.Background(), func(tx *store.Tx) error {
					tx.Write(store.Create(rec))
					return nil
				})
				if err != nil {
					t.Error(err)
				}

				if node == "n1" {
					createdAt.Store(rec.ID, index)
				}
			}
		})
	}

	got := map[string]bool{}
	var mesh *network.Ingress
	deadline := time.After(time.Minute)
	const ours, others = writers * each * 7 / 8, writers * each / 8
	for len(got) < ours || mesh == nil || len(mesh.Endpoints) < others {
		select {
		case f := <-sess.frames:
			if f == nil {
				t.Fatal("the session ended")
			}

			for _, t := range f.Tasks {
				got[t.ID] = true
			}

			if f.Mesh != nil {
				var err error
				mesh, err = f.Mesh.Resolve(mesh)
				if err != nil {
					t.Fatal(err)
				}
			}

			createdAt.Range(func(id, index any) bool {
				if index.(uint64) <= f.Version && !got[id.(string)] {
					t.Fatalf("version %d was claimed without task %s of version %d", f.Version, id, index)
				}

				return true
			})
		case <-deadline:
			t.Fatalf("%d of %d tasks and %d of %d endpoints arrived", len(got), ours, len(mesh.Endpoints), others)
		}
	}

	wg.Wait()
}
