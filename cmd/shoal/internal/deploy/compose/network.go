package compose

import (
	"fmt"
	"strings"
)

// hostNetworkKey is the key under which the host's network is declared for network_mode.
const hostNetworkKey = "shoal-host"

// convertNetworkMode attaches a service with `network_mode: host` to the host's network.
func (a *adapter) convertNetworkMode(name string) {
	values := a.takeKey(name, "network_mode")
	if len(values) == 0 {
		return
	}

	if a.text(values[len(values)-1]) != "host" || a.hasKey(name, "networks") {
		msg := fmt.Sprintf("services.%s.network_mode is ignored: only `host` without `networks` is supported", name)
		a.warn(msg, name, "network_mode")
		return
	}

	if len(a.takeKey(name, "ports")) > 0 {
		msg := fmt.Sprintf("services.%s.ports is ignored: on the host's network, tasks use the host's ports", name)
		a.warn(msg, name, "ports")
	}

	for s := range a.definitions(name) {
		s["networks"] = []any{hostNetworkKey}
	}

	setEntry(a.files[0], "networks", hostNetworkKey, map[string]any{"name": "host", "external": true})
}

// takeIPv6 moves the enable_ipv6 keys of a file's networks into a.ipv6.
func (a *adapter) takeIPv6(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		network := mappingAt(f, "networks", name)
		if v, ok := network["enable_ipv6"]; ok {
			a.ipv6[name] = a.parseBool(v, "networks", name, "enable_ipv6")
			delete(network, "enable_ipv6")
		}
		if castValue(network["enable_ipv4"], asBool) == true { // as on every overlay
			delete(network, "enable_ipv4")
		}
	}
}

// convertBridges makes overlays of a file's bridge networks: those are what connects services across nodes.
func (a *adapter) convertBridges(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		network := mappingAt(f, "networks", name)
		if network["external"] == true || a.text(network["driver"]) != "bridge" {
			continue
		}

		network["driver"] = "overlay"
		for option := range mappingAt(network, "driver_opts") {
			if strings.HasPrefix(option, "com.docker.network.bridge.") {
				a.warnIgnored("the network is an overlay", "networks", name, "driver_opts", option)
				delete(mappingAt(network, "driver_opts"), option)
			}
		}
	}
}
