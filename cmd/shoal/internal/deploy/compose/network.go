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

	mode := a.text(values[len(values)-1])
	isShared := strings.HasPrefix(mode, "service:") || strings.HasPrefix(mode, "container:")
	switch {
	case mode == "none" && a.corrects(name, "reach no network"):
		a.isolate(name)
		return
	case isShared && a.corrects(name, "not run outside another's network (here that is refused)"):
		a.refuse(fmt.Sprintf("services.%s.network_mode: a task cannot share the network of %s, and would bypass a VPN "+
			"there: remove the key, and let it call that service by its name", name, mode), name, "network_mode")
		return
	}

	if mode != "host" || a.hasKey(name, "networks") {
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

// isolate gives a service with `network_mode: none` an internal network of its own.
func (a *adapter) isolate(name string) {
	for _, key := range []string{"networks", "ports"} {
		if a.hasKey(name, key) {
			a.refuse(fmt.Sprintf("services.%s.%s contradicts network_mode: none; remove one of them", name, key), name, key)
		}
	}

	for s := range a.definitions(name) {
		s["networks"] = []any{name + "-none"}
	}
	setEntry(a.files[0], "networks", name+"-none", map[string]any{"internal": true})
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
