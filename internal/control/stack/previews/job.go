package previews

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// previewRest is the least time between two checks of the previews that are being prepared or removed.
	previewRest = 50 * time.Millisecond
	// previewTick is how often a preview's time is written down, and so how much a change of leaders can add to it.
	previewTick = 10 * time.Minute
)

// RunPreviews is the leader's job that gives previews their data, counts their time down and removes them, until ctx
// is done. Each step follows from the records. Without a preview it has no timer.
func (c *Controller) RunPreviews(ctx context.Context, records *store.Store, log *slog.Logger) {
	watcher, _ := records.Watch()
	defer watcher.Close()

	var seen map[*cluster.Preview]time.Time // when this leader first saw that version of a record
	for ctx.Err() == nil {
		earlier, pause, isBusy := seen, previewTick, false
		seen = map[*cluster.Preview]time.Time{}

		for p := range store.List[*cluster.Preview](records.Snapshot()) {
			seen[p] = cmp.Or(earlier[p], time.Now())
			passed := time.Since(seen[p])
			rests := p.State == cluster.PreviewReady || p.State == cluster.PreviewFailed
			if due := min(p.Left, previewTick) - passed; due > 0 && rests {
				pause = min(pause, due)
				continue
			}

			pause, isBusy = min(pause, time.Second), true
			err := c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
				return advancePreview(ctx, d, p, passed)
			})
			if err != nil && ctx.Err() == nil {
				log.Warn("failed to advance a preview", "stack", p.ID, "error", err)
			}
		}

		var timer <-chan time.Time
		if len(seen) > 0 {
			timer = time.After(pause)
			_ = wait.Sleep(ctx, previewRest) // the loop ends with ctx
		}
		_ = watcher.Await(ctx, timer, func(e store.Event) bool {
			return isBusy || e.Reset || e.Kind == cluster.KindPreview
		})
	}
}

// advancePreview takes the next step of a preview, whose record has not changed for the time passed.
func advancePreview(ctx context.Context, d control.Draft, p *cluster.Preview, passed time.Duration) error {
	var failure error
	switch now := d.State().Preview(p.ID); {
	case now == nil || now.Version != p.Version:
	case p.State == cluster.PreviewEnding:
		return removePreview(ctx, d, p)
	case passed >= p.Left:
		d.Put(func(tx *store.Tx) { PutPreviewState(tx, p, cluster.PreviewEnding, "") })
	case passed >= previewTick:
		p = cluster.ShallowCopy(p)
		p.Left -= passed
		d.Apply(store.PutSpec(p))
	case p.State == cluster.PreviewCopying:
		failure = awaitCopies(ctx, d, p)
	case p.State == cluster.PreviewScrubbing:
		failure = awaitScrubs(ctx, d, p)
	}
	if failure == nil || ctx.Err() != nil {
		return ctx.Err()
	}

	// Keep the failed scrub's service, so that its log can be read. Remove the others, which would keep the preview's
	// volumes mounted.
	_, task, _ := judgeScrubs(d.State(), p)
	failed, _ := store.Get[*cluster.Task](d.State(), task)
	others := slices.DeleteFunc(listScrubs(d.State(), p), func(s *cluster.Service) bool {
		return failed != nil && failed.Ended() && failed.ServiceID == s.ID
	})

	d.Put(func(tx *store.Tx) {
		PutPreviewState(tx, p, cluster.PreviewFailed, failure.Error())
		store.DeleteAll(tx, store.ListOfStack[*cluster.Volume](tx.Snapshot, p.ID))
	})
	return removeServices(ctx, d, others)
}

// removePreview removes a preview's services and, once their tasks have stopped, all else. Nodes delete the volumes
// with its mark when they have lost their records.
func removePreview(ctx context.Context, d control.Draft, p *cluster.Preview) error {
	snap := d.State()
	if services := slices.Concat(snap.StackServices(p.ID), listScrubs(snap, p)); len(services) > 0 {
		return removeServices(ctx, d, services)
	}

	removed := map[string]bool{} // the services that still have tasks, as on a node that is down
	for t := range store.List[*cluster.Task](snap) {
		if t.PreviewStack() != p.ID {
			continue
		}
		if snap.MayBeRunning(t) {
			return nil
		}
		removed[t.ServiceName] = true
	}

	var errs []error
	for _, config := range store.ListOfStack[*cluster.Config](snap, p.ID) {
		errs = append(errs, d.RemoveConfig(ctx, config.ID))
	}
	for _, secret := range store.ListOfStack[*cluster.Secret](snap, p.ID) {
		errs = append(errs, d.RemoveSecret(ctx, secret.ID))
	}
	for _, n := range store.ListOfStack[*cluster.Network](snap, p.ID) {
		errs = append(errs, d.RemoveNetwork(ctx, n.ID, true))
	}

	d.Put(func(tx *store.Tx) {
		store.DeleteAll(tx, store.ListOfStack[*cluster.Volume](snap, p.ID))
		store.DeleteAll(tx, store.ListOfStack[*cluster.Stack](snap, p.ID))
		store.DeleteAll(tx, store.ListOfStack[*cluster.Maintenance](snap, p.ID))
		control.ReleaseImages(tx, p.ID, removed)
		deleteCertificates(tx, p)

		// An admin may have given one of its objects to something else.
		if err := cmp.Or(errs...); err == nil {
			tx.Write(store.Delete(p))
		} else if stuck := cluster.ShallowCopy(p); stuck.Problem != err.Error() {
			stuck.Problem = err.Error()
			tx.Write(store.PutSpec(stuck))
		}
	})
	return ctx.Err()
}

func removeServices(ctx context.Context, d control.Draft, services []*cluster.Service) error {
	for _, s := range services {
		if err := d.RemoveService(ctx, s.ID); err != nil {
			return err
		}
	}
	return nil
}

func deleteCertificates(tx *store.Tx, p *cluster.Preview) {
	served := routes.Build(tx.Snapshot).CertificateHosts()
	store.DeleteAll(tx, slices.DeleteFunc(slices.Collect(store.List[*cluster.Certificate](tx.Snapshot)),
		func(c *cluster.Certificate) bool { return !p.OwnsHost(c.ID) || served[c.ID] }))
}

// ListBranches returns the records by which a stack's previews follow their branches.
func ListBranches(snap *store.Snapshot, parent string) []*cluster.Follow {
	all := slices.Collect(store.ListPrefix[*cluster.Follow](snap, cluster.PreviewStack(parent, "")))
	return slices.DeleteFunc(all, func(f *cluster.Follow) bool { return f.PreviewOf != parent })
}

// DropBranches makes a stack's previews stop following. Each stays for the rest of its time.
func DropBranches(tx *store.Tx, parent string) {
	store.DeleteAll(tx, ListBranches(tx.Snapshot, parent))
}
