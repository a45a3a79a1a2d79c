package swarmbackup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/restic"
)

type fakePlaces struct {
	mu    sync.Mutex
	calls []string
	count int
	err   error

	answers []cluster.BackupProtection
	probes  int
}

func (p *fakePlaces) note(call string) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.err == nil {
		p.calls, p.count = append(p.calls, call), p.count+1
	}
	return fmt.Sprint(p.count), p.err
}

func (p *fakePlaces) SaveRecords(
	_ context.Context, _ cluster.BackupAccess, _ *store.Snapshot, f restic.SwarmFile,
) (string, error) {
	return p.note("records:" + f.Images)
}

func (p *fakePlaces) SaveImages(context.Context, cluster.BackupAccess, *store.Snapshot, restic.SwarmFile) (string, error) {
	return p.note("images")
}

func (p *fakePlaces) Prune(context.Context, cluster.BackupAccess, cluster.Retention) error {
	_, err := p.note("prune")
	return err
}

func TestJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, places := plantest.New(t), &fakePlaces{}
		s.Store.SetClock(time.Now)
		s.Put(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far"}, Cover: cluster.BackupCover{Records: true}})
		s.Node("node")
		go Job{Store: s.Store, Places: places, Log: slog.New(slog.DiscardHandler)}.Run(t.Context())

		wantWithin := func(d time.Duration, want string, thenFail error) {
			t.Helper()
			<-time.After(d)
			places.mu.Lock()
			defer places.mu.Unlock()

			if got := strings.Join(places.calls, " "); got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
			places.calls, places.err = nil, thenFail
		}
		release := func(name string, holders ...string) {
			img := &cluster.Image{ID: "sha256:" + strings.Repeat(name, 64), Holders: holders}
			s.Put(img)
			s.Service(name, 1, func(svc *cluster.Service) { svc.Spec.TaskTemplate.ContainerSpec.Image = img.Ref() })
		}

		wantWithin(time.Minute+time.Second, "records:", nil)
		release("a", "node")
		wantWithin(30*time.Second, "images records:2", nil)
		s.Put(&cluster.Claim{ID: "restless"})
		wantWithin(time.Minute, "", errors.New("unreachable"))

		s.Put(&cluster.SecretData{ID: "secret"})
		wantWithin(time.Minute, "", nil)
		wantWithin(2*time.Minute, "records:2", nil)
		wantWithin(24*time.Hour, "images records:5 prune", nil)

		release("b")
		wantWithin(15*time.Second, "images records:5+8", nil)
	})
}
