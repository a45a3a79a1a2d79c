package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/textfile"
)

// loadFile merges a daemon.json file into c. If the file has unknown keys, it names them in the error and leaves c
// unchanged.
func (c *Config) loadFile(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	fail := func(err error) error { return fmt.Errorf("unable to configure shoald with file %s: %w", path, err) }
	data = textfile.ToUTF8(data)
	if len(bytes.TrimSpace(data)) == 0 {
		return nil
	}

	unknown := map[string]json.RawMessage{}
	if err := json.Unmarshal(data, &unknown); err != nil {
		return fail(explainJSONError(data, err))
	}

	forEachKey(c, func(key string, _ any) { delete(unknown, key) })

	var ignored []string
	for _, key := range slices.Sorted(maps.Keys(unknown)) {
		if ignoredKeyReasons()[key] != "" {
			ignored = append(ignored, key)
			delete(unknown, key)
		} else if want, ok := fixedValues()[key]; ok {
			if !isDefaultValue(unknown[key], want) {
				return fail(fmt.Errorf("%q: only Docker's default, %s, is supported: remove the key", key, want))
			}

			delete(unknown, key)
		}
	}

	if len(unknown) > 0 {
		keys := strings.Join(slices.Sorted(maps.Keys(unknown)), ", ")
		return fail(fmt.Errorf("the following directives don't match any configuration option: %s", keys))
	}

	next := *c
	if err := json.Unmarshal(data, &next); err != nil {
		return fail(explainJSONError(data, err))
	}

	*c = next
	c.ignoredKeys = ignored
	return nil
}

// fixedValues maps the dockerd keys that Shoal cannot change to Docker's default, as JSON. Any other value is an error,
// since ignoring it could leave the host more open than the operator intends.
func fixedValues() map[string]string {
	return map[string]string{
		"allow-direct-routing":         "false",
		"authorization-plugins":        "[]",
		"bridge":                       `""`,
		"default-gateway":              `""`,
		"default-gateway-v6":           `""`,
		"default-ipc-mode":             `"private"`,
		"default-network-opts":         "{}",
		"fixed-cidr":                   `""`,
		"icc":                          "true",
		"ip":                           `"0.0.0.0"`,
		"ip-forward":                   "true",
		"ip-forward-no-drop":           "false",
		"ip-masq":                      "true",
		"ip6tables":                    "true",
		"iptables":                     "true",
		"log-format":                   `"text"`,
		"raw-logs":                     "false",
		"selinux-enabled":              "false",
		"storage-opts":                 "[]",
		"swarm-default-advertise-addr": `""`,
		"userns-remap":                 `""`,
	}
}

// isDefaultValue reports whether value equals want or is unset.
func isDefaultValue(value json.RawMessage, want string) bool {
	var compact bytes.Buffer
	return json.Compact(&compact, value) == nil && slices.Contains([]string{want, "null", `""`}, compact.String())
}

// ignoredKeyReasons maps the dockerd keys that have no effect in Shoal to the reason. They are logged rather than
// rejected, so that an existing daemon.json keeps working.
func ignoredKeyReasons() map[string]string {
	return map[string]string{
		"live-restore":             "containers always outlive the daemon",
		"shutdown-timeout":         "containers always outlive the daemon",
		"storage-driver":           "overlayfs is the only driver",
		"experimental":             "there are no feature flags",
		"features":                 "there are no feature flags",
		"userland-proxy":           "published ports have no proxy",
		"userland-proxy-path":      "published ports have no proxy",
		"exec-opts":                "the cgroup driver follows from cgroup-parent",
		"containerd":               "containerd is built into shoald",
		"containerd-namespace":     "containerd is built into shoald",
		"mtu":                      "the MTU is derived from the host's interfaces",
		"max-concurrent-downloads": "pull concurrency is not configurable",
		"max-concurrent-uploads":   "push concurrency is not configurable",
		"max-download-attempts":    "a pull continues as long as the registry responds",
	}
}

// Warnings returns a warning for each setting that was ignored or corrected.
func (c *Config) Warnings() []string {
	_, list := c.BuildCachePolicy()
	if _, err := c.BuildCap(); err != nil {
		list = append(list, err.Error())
	}

	list = append(list, c.warnings...)
	for _, key := range c.ignoredKeys {
		list = append(list, fmt.Sprintf("%q in the configuration is not needed: %s", key, ignoredKeyReasons()[key]))
	}

	return list
}
