package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// watermark is the newest epoch and version that the agent has seen. It is persisted so that the agent rejects frames
// from a stale manager even after a restart.
type watermark struct {
	Epoch   uint64
	Version uint64
}

const watermarkFile = "agent.json"

// loadWatermark reads the watermark from dir. It returns the zero value if none was saved.
func loadWatermark(dir string) (watermark, error) {
	var mark watermark
	b, err := os.ReadFile(filepath.Join(dir, watermarkFile))
	if errors.Is(err, fs.ErrNotExist) {
		return mark, nil
	}
	if err != nil {
		return mark, fmt.Errorf("reading the agent's state: %w", err)
	}
	if err := json.Unmarshal(b, &mark); err != nil {
		return watermark{}, fmt.Errorf("reading the agent's state from %s: %w", filepath.Join(dir, watermarkFile), err)
	}

	return mark, nil
}

// saveWatermark atomically replaces the watermark in dir. It calls fsync only if durable is set: only a new epoch is
// worth that cost.
func saveWatermark(dir string, mark watermark, durable bool) error {
	b, err := json.Marshal(mark)
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(dir, watermarkFile+".*")
	if err != nil {
		return fmt.Errorf("writing the agent's state: %w", err)
	}

	_, err = f.Write(b)
	if durable {
		err = errors.Join(err, f.Sync())
	}

	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(dir, watermarkFile))
	}
	if err != nil {
		os.Remove(f.Name())
		return fmt.Errorf("writing the agent's state: %w", err)
	}

	return nil
}

// persistWatermark saves the watermark once a second if it has changed, and a last time when ctx is done.
func (a *Agent) persistWatermark(ctx context.Context) error {
	var saved watermark
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	for done := false; !done; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			done = true
		}

		a.mu.Lock()
		current := a.watermark
		a.mu.Unlock()

		if current == saved {
			continue
		}

		if err := saveWatermark(a.cfg.StateDir, current, current.Epoch != saved.Epoch); err != nil {
			a.log.Warn("cannot save the last seen swarm version", "error", err)
			continue
		}

		saved = current
	}

	return nil
}
