package setup

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
)

// Settings returns the keys of daemon.json.
func (m *Machine) Settings() (map[string]json.RawMessage, error) {
	cfg, err := m.readConfig()
	return cfg.all, err
}

// SelectMissing returns those of the engine labels and settings whose keys daemon.json lacks. The settings are one
// whole, which the installed daemon must accept together with its file.
func (m *Machine) SelectMissing(ctx context.Context, r Request) (Request, error) {
	cfg, err := m.readConfig()
	if err != nil {
		return Request{}, err
	}

	r.Labels, r.Settings = maps.Clone(r.Labels), cfg.selectMissing(r.Settings)
	maps.DeleteFunc(r.Labels, func(key, _ string) bool {
		return slices.ContainsFunc(cfg.Labels, func(label string) bool { return strings.HasPrefix(label, key+"=") })
	})
	if len(r.Settings) == 0 {
		return r, nil
	}

	file, err := os.CreateTemp(m.path("/run"), "shoal-daemon-*.json")
	if err != nil {
		return Request{}, err
	}
	defer os.Remove(file.Name())
	defer file.Close()

	if err := json.NewEncoder(file).Encode(cfg.with(r.Settings)); err != nil {
		return Request{}, err
	}

	_, err = m.run(ctx, "shoald", "--validate", "--config-file", file.Name())
	return r, err
}

// AddSettings adds a request's labels and settings to daemon.json, and restarts or reloads the daemon. It ignores the
// cancellation of ctx, which a restart causes for a caller that is connected through the daemon.
func (m *Machine) AddSettings(ctx context.Context, r Request, restart bool) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
	defer cancel()

	if err := m.mergeConfig(r.Labels, r.Settings); err != nil {
		return err
	}

	verb := "reload"
	if restart {
		verb = "restart"
	}

	_, err := m.run(ctx, "systemctl", verb, "shoal")
	return err
}
