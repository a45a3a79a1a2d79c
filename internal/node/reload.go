package node

import (
	"context"
	"log/slog"
	"os"
	"strings"

	"github.com/moby/moby/api/types/events"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node/config"
)

// Reloader is how a running daemon learns of a new configuration.
type Reloader struct {
	// Wanted asks for it by a value; nil never does.
	Wanted <-chan os.Signal
	// Load reads the flags and the file again. What it returns without an error is valid.
	Load func() (config.Config, error)
	// Level is that of the daemon's own log.
	Level *slog.LevelVar
}

// current is the configuration as it was last reloaded.
func (n *Node) current() *config.Config { return n.live.Load() }

// reloads takes up new configurations until ctx ends. One that is wrong in any key changes nothing.
func (n *Node) reloads(ctx context.Context, r Reloader) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.Wanted:
		}

		next, err := r.Load()
		if err == nil {
			err = n.engine.SetRegistries(next.InsecureRegistries, next.RegistryMirrors)
		}
		if err != nil {
			n.log.Error("the configuration cannot be reloaded and stays as it is", "error", err)
			continue
		}

		if later := config.KeysNeedingRestart(&n.cfg, &next); len(later) > 0 {
			n.log.Warn("configuration that takes effect only when shoald is restarted", "keys", strings.Join(later, ", "))
		}

		now := n.cfg.Reloaded(&next)
		n.live.Store(&now)
		n.firewall.Manage(now.ManagesFirewall())
		r.Level.Set(now.Level())
		n.log.Info("configuration reloaded", "labels", now.Labels, "log-level", now.Level())

		attrs := now.ReloadableValues()
		attrs["name"] = hostname()
		n.engine.Announce(engine.Event{
			Type:       string(events.DaemonEventType),
			Action:     string(events.ActionReload),
			ID:         n.id,
			Attributes: attrs,
		})
	}
}
