package config

import (
	"encoding/json"
	"reflect"
	"slices"
)

// reloadableKeys take effect without a restart. Docker reloads those of them that it has, except log-level.
var reloadableKeys = []string{
	"as-docker", "credential-helpers", "debug", "docker-paths", "firewall", "insecure-registries", "labels",
	"log-level", "registry-mirrors",
}

// Reloaded returns a copy of c with the reloadable settings of next.
func (c *Config) Reloaded(next *Config) Config {
	out := *c
	out.AsDocker = next.AsDocker
	out.CredentialHelpers = next.CredentialHelpers
	out.Debug = next.Debug
	out.DockerPaths = next.DockerPaths
	out.Firewall = next.Firewall
	out.InsecureRegistries = next.InsecureRegistries
	out.Labels = next.Labels
	out.LogLevel = next.LogLevel
	out.RegistryMirrors = next.RegistryMirrors

	return out
}

// forEachKey calls fn with each key of daemon.json and its value.
func forEachKey(c *Config, fn func(key string, value any)) {
	for _, v := range []reflect.Value{reflect.ValueOf(c).Elem(), reflect.ValueOf(&c.ContainerDefaults).Elem()} {
		for i := range v.NumField() {
			if key := v.Type().Field(i).Tag.Get("json"); key != "" && key != "-" {
				fn(key, v.Field(i).Interface())
			}
		}
	}
}

// KeysNeedingRestart returns the keys that changed but cannot be reloaded, sorted.
func KeysNeedingRestart(old, next *Config) []string {
	oldValues := map[string]any{}
	forEachKey(old, func(k string, v any) { oldValues[k] = v })

	var keys []string
	forEachKey(next, func(k string, v any) {
		if !slices.Contains(reloadableKeys, k) && !reflect.DeepEqual(oldValues[k], v) {
			keys = append(keys, k)
		}
	})

	slices.Sort(keys)
	return keys
}

// ReloadableValues returns the reloadable settings by key, for the reload event. Values other than strings are JSON.
func (c *Config) ReloadableValues() map[string]string {
	values := map[string]string{}
	forEachKey(c, func(k string, v any) {
		if !slices.Contains(reloadableKeys, k) {
			return
		}

		if s, ok := v.(string); ok {
			values[k] = s
		} else {
			data, _ := json.Marshal(v) // cannot fail for strings and bools
			values[k] = string(data)
		}
	})

	return values
}
