package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// loadFile reads daemon.json over c. Unknown keys are refused by name; then c is as it was.
func (c *Config) loadFile(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	fail := func(err error) error { return fmt.Errorf("unable to configure shoald with file %s: %w", path, err) }
	if len(bytes.TrimSpace(data)) == 0 {
		return nil
	}

	given := map[string]json.RawMessage{}
	if err := json.Unmarshal(data, &given); err != nil {
		return fail(err)
	}

	byKey(c, func(key string, _ any) { delete(given, key) })
	var passed []string
	for _, key := range slices.Sorted(maps.Keys(given)) {
		if unneeded()[key] != "" {
			passed = append(passed, key)
			delete(given, key)
		}
	}

	if len(given) > 0 {
		return fail(fmt.Errorf("the following directives don't match any configuration option: %s", strings.Join(slices.Sorted(maps.Keys(given)), ", ")))
	}

	next := *c
	if err := json.Unmarshal(data, &next); err != nil {
		return fail(err)
	}

	*c = next
	c.Unneeded = passed
	return nil
}

// unneeded are keys of Docker's daemon.json that mean nothing here whatever their value is, and why. They are passed over,
// so that a file that served dockerd serves shoald, and named in the log.
func unneeded() map[string]string {
	return map[string]string{
		"live-restore":             "containers always outlive the daemon",
		"shutdown-timeout":         "containers always outlive the daemon",
		"storage-driver":           "there is one, overlayfs",
		"experimental":             "nothing waits behind a switch",
		"features":                 "nothing waits behind a switch",
		"userland-proxy":           "published ports have no proxy",
		"userland-proxy-path":      "published ports have no proxy",
		"exec-opts":                "who makes cgroups follows from cgroup-parent",
		"containerd":               "shoald carries containerd",
		"containerd-namespace":     "shoald carries containerd",
		"mtu":                      "that of containers follows from the host's interfaces",
		"builder":                  "images are built elsewhere",
		"max-concurrent-downloads": "how much is pulled at a time is not set by hand",
		"max-concurrent-uploads":   "how much is pushed at a time is not set by hand",
		"max-download-attempts":    "a pull goes on while the registry answers",
	}
}

// IgnoredKeyWarnings are what the log says of keys that were passed over.
func (c *Config) IgnoredKeyWarnings() []string {
	var list []string
	for _, key := range c.Unneeded {
		list = append(list, fmt.Sprintf("%q in the configuration is not needed: %s", key, unneeded()[key]))
	}
	return list
}
