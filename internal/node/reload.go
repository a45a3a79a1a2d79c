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

// Reloader lets a running daemon reload its configuration. The zero value never reloads.
type Reloader struct {
	// Signals triggers a reload for each value received.
	Signals <-chan os.Signal
	// Load returns the new, validated configuration.
	Load func() (config.Config, error)
	// Level is set to the new log level.
	Level *slog.LevelVar
}

// currentConfig returns the configuration as of the last reload.
func (n *localNode) currentConfig() *config.Config { return n.liveCfg.Load() }

// setHelpers makes the node use the credential helpers of a configuration.
func (n *localNode) setHelpers(cfg *config.Config) {
	n.helpers.Set(cfg.HelperPrograms(), cfg.Cloud.HelperVariables()...)
}

// runReloads handles reload requests until ctx is done. An invalid configuration changes nothing.
func (n *localNode) runReloads(ctx context.Context, r Reloader) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.Signals:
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
			n.log.Warn("some changed settings take effect only when shoald is restarted",
				"keys", strings.Join(keys, ", "))
		}

		for _, w := range next.Warnings() {
			n.log.Warn(w)
		}

		live := n.cfg.Reloaded(&next)
		n.liveCfg.Store(&live)
		n.setHelpers(&live)
		n.firewall.SetManaged(live.ManagesFirewall())
		n.applyAsDocker()
		if n.machine.SetDockerPaths != nil {
			n.machine.SetDockerPaths(live.TakesDockerPaths())
		}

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
