package config

import (
	"encoding/json"
	"reflect"
	"slices"
)

// liveKeys are the keys of daemon.json that take effect without a restart; each is one of Docker's but firewall and log-level.
var liveKeys = []string{"debug", "firewall", "insecure-registries", "labels", "log-level", "registry-mirrors"}

// Reloaded returns a copy of c with the reloadable settings of next.
func (c *Config) Reloaded(next *Config) Config {
	out := *c
	out.Debug = next.Debug
	out.Firewall = next.Firewall
	out.InsecureRegistries = next.InsecureRegistries
	out.Labels = next.Labels
	out.LogLevel = next.LogLevel
	out.RegistryMirrors = next.RegistryMirrors

	return out
}

// byKey calls fn with each key of daemon.json and its value.
func byKey(c *Config, fn func(key string, value any)) {
	for _, v := range []reflect.Value{reflect.ValueOf(c).Elem(), reflect.ValueOf(&c.ContainerDefaults).Elem()} {
		for i := range v.NumField() {
			if key := v.Type().Field(i).Tag.Get("json"); key != "" && key != "-" {
				fn(key, v.Field(i).Interface())
			}
		}
	}
}

// KeysNeedingRestart are the keys that differ and are not live.
func KeysNeedingRestart(old, now *Config) []string {
	was := map[string]any{}
	byKey(old, func(k string, v any) { was[k] = v })
	var keys []string
	byKey(now, func(k string, v any) {
		if !slices.Contains(liveKeys, k) && !reflect.DeepEqual(was[k], v) {
			keys = append(keys, k)
		}
	})
	slices.Sort(keys)
	return keys
}

// liveAttributes are those of the daemon's reload event: its name and the live keys as JSON.
func (c *Config) ReloadableValues() map[string]string {
	a := map[string]string{}
	byKey(c, func(k string, v any) {
		if s, isText := v.(string); isText && slices.Contains(liveKeys, k) {
			a[k] = s
		} else if slices.Contains(liveKeys, k) {
			data, _ := json.Marshal(v) // lists of text and truth values
			a[k] = string(data)
		}
	})
	return a
}
