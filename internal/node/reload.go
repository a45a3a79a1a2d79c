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

// currentConfig is the configuration as it was last reloaded.
func (n *localNode) currentConfig() *config.Config { return n.liveCfg.Load() }

// runReloads takes up new configurations until ctx ends. One that is wrong in any key changes nothing.
func (n *localNode) runReloads(ctx context.Context, r Reloader) error {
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

		if keys := config.KeysNeedingRestart(&n.cfg, &next); len(keys) > 0 {
			n.log.Warn("configuration that takes effect only when shoald is restarted", "keys", strings.Join(keys, ", "))
		}

		live := n.cfg.Reloaded(&next)
		n.liveCfg.Store(&live)
		n.firewall.Manage(live.ManagesFirewall())
		r.Level.Set(live.Level())
		n.log.Info("configuration reloaded", "labels", live.Labels, "log-level", live.Level())

		attrs := live.ReloadableValues()
		attrs["name"] = hostname()
		n.engine.Announce(engine.Event{
			Type:       string(events.DaemonEventType),
			Action:     string(events.ActionReload),
			ID:         n.id,
			Attributes: attrs,
		})
	}
}
