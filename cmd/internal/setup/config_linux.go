package setup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const configFile = "/etc/shoal/daemon.json"

// daemonConfig holds the settings of daemon.json that an installation depends on.
type daemonConfig struct {
	Hosts         []string `json:"hosts"`
	DataRoot      string   `json:"data-root"`
	DiskFull      int      `json:"disk-full"`
	EncryptedPort uint16   `json:"encrypted-port"`
	ExecRoot      string   `json:"exec-root"`
	Firewall      *string  `json:"firewall"`
	Group         string   `json:"group"`
	Labels        []string `json:"labels"`
	Runtime       string   `json:"runtime"`

	all map[string]json.RawMessage
}

func (m *Machine) readConfig() (daemonConfig, error) {
	defaults := doctor.DefaultFacts()
	cfg := daemonConfig{DataRoot: defaults.DataRoot, DiskFull: defaults.FullPercent, Group: "shoal"}
	data, err := os.ReadFile(m.path(configFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return cfg, err
	}

	data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil || len(bytes.TrimSpace(data)) == 0 {
		return cfg, err
	}
	if err := json.Unmarshal(data, &cfg); err != nil {
		return cfg, fmt.Errorf("%s is invalid: %w; correct or remove it", configFile, err)
	}

	err = json.Unmarshal(data, &cfg.all)
	return cfg, err
}

func (c daemonConfig) socket() string {
	for _, host := range c.Hosts {
		if path, ok := strings.CutPrefix(host, "unix://"); ok {
			return path
		}
	}

	return "/run/shoal.sock"
}

// selectMissing returns those of the settings that the file lacks. The empty lists of its template count as lacking.
func (c daemonConfig) selectMissing(settings map[string]any) map[string]any {
	missing := map[string]any{}
	for key, value := range settings {
		if own, ok := c.all[key]; !ok || string(own) == "[]" {
			missing[key] = value
		}
	}

	return missing
}

// with returns the file's keys, with these settings in the place of its own.
func (c daemonConfig) with(settings map[string]any) map[string]any {
	all := map[string]any{}
	for key, value := range c.all {
		all[key] = value
	}

	maps.Copy(all, settings)
	return all
}

// mergeConfig merges labels into daemon.json, and adds the settings whose keys it lacks. It does not touch a file that
// has them already.
func (m *Machine) mergeConfig(labels map[string]string, added map[string]any) error {
	cfg, err := m.readConfig()
	if err != nil {
		return err
	}

	merged := slices.Clone(cfg.Labels)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if label := key + "=" + labels[key]; !slices.Contains(merged, label) {
			merged = slices.DeleteFunc(merged, func(l string) bool { return strings.HasPrefix(l, key+"=") })
			merged = append(merged, label)
		}
	}

	missing := cfg.selectMissing(added)
	if !slices.Equal(merged, cfg.Labels) {
		missing["labels"] = merged
	} else if len(missing) == 0 {
		return nil
	}

	return m.writeConfig(cfg.with(missing))
}

func (m *Machine) writeConfig(settings map[string]any) error {
	data, err := json.MarshalIndent(settings, "", "  ")
	if err != nil {
		return err
	}

	return replaceFile(m.path(configFile), append(data, '\n'))
}

// replaceFile writes a file of the system's configuration. An existing one keeps its mode and any symlink to it.
func replaceFile(path string, data []byte) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}

	mode := os.FileMode(0o644)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
	}

	if err := durable.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	return durable.Write(path, mode, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}
