package fake

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/usage"
)

// updateContainer replaces a container's record under its lock and emits action.
func (e *Engine) updateContainer(
	ctx context.Context,
	name, action string,
	update func(*ledger.Container) (*ledger.Container, error),
) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	updated, err := update(c)
	if err == nil {
		e.ledger.Put(updated, ledger.Action{Name: action})
		e.watchHealth(updated)
	}

	return err
}

// Pause implements engine.Lifecycle. The container's script keeps running.
func (e *Engine) Pause(ctx context.Context, name string) error {
	return e.updateContainer(ctx, name, "pause", ledger.MarkPaused)
}

// Unpause implements engine.Lifecycle.
func (e *Engine) Unpause(ctx context.Context, name string) error {
	return e.updateContainer(ctx, name, "unpause", ledger.MarkUnpaused)
}

// Rename implements engine.Lifecycle.
func (e *Engine) Rename(ctx context.Context, name, to string) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	err = e.ledger.Rename(c, to, func(*ledger.Container) error { return nil })
	if err != nil || !c.Running() || !e.usesSandbox(c) {
		return err
	}

	updated, err := e.ledger.Find(c.ID)
	if err != nil {
		return err
	}

	a, err := updated.Attachment()
	if err == nil {
		_, err = e.Sandboxes.Attach(ctx, updated.ID, a)
	}

	return err
}

// Unlink implements engine.Lifecycle.
func (e *Engine) Unlink(ctx context.Context, link string) error {
	return e.ledger.Unlink(ctx, link, func(*ledger.Container) error { return nil })
}

// Top implements engine.Lifecycle. Every container has one process.
func (e *Engine) Top(_ context.Context, name string, _ []string) (*container.TopResponse, error) {
	c, err := e.ledger.Find(name)
	if err == nil {
		err = ledger.CheckRunning(c)
	}
	if err != nil {
		return nil, err
	}

	pid := strconv.Itoa(c.State.Pid)
	return &container.TopResponse{
		Titles:    []string{"UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"},
		Processes: [][]string{{"root", pid, "1", "0", "00:00", "?", "00:00:00", strings.Join(c.Argv(), " ")}},
	}, nil
}

// Stats implements engine.Lifecycle. Every container uses one full CPU and 1 MiB of memory.
func (e *Engine) Stats(_ context.Context, name string) (*container.StatsResponse, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, err
	}

	s := &container.StatsResponse{ID: c.ID, Name: "/" + c.Name, OSType: "linux"}
	if c.Running() {
		now := time.Now()
		s.Read = now
		s.PidsStats.Current = 1
		s.MemoryStats.Usage, s.MemoryStats.Limit = 1<<20, 1<<30
		if c.HostConfig.Memory > 0 {
			s.MemoryStats.Limit = uint64(c.HostConfig.Memory)
		}

		s.CPUStats.OnlineCPUs = 1
		s.CPUStats.CPUUsage.TotalUsage = uint64(now.Sub(c.State.StartedAt))
		s.CPUStats.SystemUsage = uint64(now.UnixNano())
	}

	return s, nil
}

// Measure implements engine.Engine, with the values of [Engine.Stats].
func (e *Engine) Measure(ctx context.Context, name string) (usage.Counters, error) {
	c := usage.EmptyCounters()
	s, err := e.Stats(ctx, name)
	if err != nil {
		return c, err
	}
	if s.Read.IsZero() {
		return c, ledger.Errorf(errdefs.ErrConflict, "container %s is not running", s.ID)
	}

	c[usage.CPUSeconds] = time.Duration(s.CPUStats.CPUUsage.TotalUsage).Seconds()
	c.Add(usage.MemoryBytes, s.MemoryStats.Usage)
	c.Add(usage.OwnMemoryBytes, s.MemoryStats.Usage)
	c.Add(usage.ProcessCount, s.PidsStats.Current)
	return c, nil
}

// Activity implements engine.Engine. A script does no work.
func (e *Engine) Activity(_ context.Context, name string) (engine.Activity, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return engine.Activity{}, err
	}
	return engine.Activity{}, ledger.CheckRunning(c)
}

// Contacts implements engine.Engine. A fake container has no connections.
func (e *Engine) Contacts(_ context.Context, name string) (engine.Contacts, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return engine.Contacts{}, err
	}
	return engine.Contacts{WasEntered: e.ledger.WasEntered(c.ID)}, nil
}

// Update implements engine.Lifecycle.
func (e *Engine) Update(ctx context.Context, name string, u container.UpdateConfig) ([]string, error) {
	const minMemory = 6 << 20 // as in Docker
	err := e.updateContainer(ctx, name, "update", func(c *ledger.Container) (*ledger.Container, error) {
		if u.Memory != 0 && u.Memory < minMemory {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "Minimum memory limit allowed is 6MB")
		}
		return ledger.ApplyUpdate(c, u)
	})
	return []string{}, err
}

// Prune implements engine.Lifecycle.
func (e *Engine) Prune(ctx context.Context, filters map[string][]string) (container.PruneReport, error) {
	r := container.PruneReport{ContainersDeleted: []string{}}
	list, err := e.ledger.PrunableContainers(filters, time.Now())
	if err != nil {
		return r, err
	}

	for _, c := range list {
		if err := e.Remove(ctx, c.ID, false); err == nil {
			r.ContainersDeleted = append(r.ContainersDeleted, c.ID)
		} else if !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) {
			return r, err
		}
	}

	e.ledger.ReportPrune("0")
	return r, nil
}

// Size implements engine.Lifecycle. Both sizes are always 0.
func (e *Engine) Size(_ context.Context, name string) (rw, rootFS int64, err error) {
	_, err = e.ledger.Find(name)
	return 0, 0, err
}
