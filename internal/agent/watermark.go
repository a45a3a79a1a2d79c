package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/wait"
)

// watermark is the newest epoch and version that the agent has seen. It is persisted so that the agent rejects frames
// from a stale manager even after a restart.
type watermark struct {
	Epoch   uint64
	Version uint64
}

const (
	watermarkFile   = "agent.json"
	watermarkFormat = durable.Format(1)
)

// loadWatermark reads the watermark from dir. It returns the zero value if none was saved.
func loadWatermark(dir string) (watermark, error) {
	var mark watermark
	err := watermarkFormat.Read(filepath.Join(dir, watermarkFile), &mark)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return watermark{}, fmt.Errorf("reading the agent's state: %w", err)
	}

	return mark, nil
}

// persistWatermark saves the watermark once a second if it has changed, and a last time when ctx is done.
func (a *Agent) persistWatermark(ctx context.Context) error {
	var saved watermark
	isFailing := false
	for done := false; !done; {
		select {
		case <-wait.Tick(time.Second):
		case <-ctx.Done():
			done = true
		}

		a.mu.Lock()
		current := a.watermark
		a.mu.Unlock()

		if current == saved {
			continue
		}

		if err := watermarkFormat.Write(filepath.Join(a.cfg.StateDir, watermarkFile), current); err != nil {
			if !isFailing { // a line each second would help to fill a full disk
				a.log.Warn("cannot save the last seen swarm version", "error", err)
			}
			isFailing = true
			continue
		}

		saved, isFailing = current, false
	}

	return nil
}
