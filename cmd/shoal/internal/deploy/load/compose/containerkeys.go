package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/cluster"
)

// This file has the keys and forms of the Compose specification that docker/cli does not know and a service can have.

// convertContainerKeys converts them for one service.
func (a *adapter) convertContainerKeys(name string) {
	for s := range a.definitions(name) {
		convertExtraHosts(s)
		a.convertLabelFiles(name, s)
		convertInterfaceNames(s)

		policy := mappingAt(s, "deploy", "restart_policy")
		if policy["condition"] == "always" || policy["condition"] == "unless-stopped" {
			policy["condition"] = "any"
		}
	}

	e := a.extrasOf(name)
	for _, option := range a.takeList(name, "dns_opt") {
		e.dnsOptions = append(e.dnsOptions, a.text(option))
	}

	a.takeSwap(name)
}

// runOptionLabels holds the container label for each key that becomes one of [cluster.RunOptions].
var runOptionLabels = map[string]string{
	"cpu_period": cluster.LabelCPUPeriod,
	"cpu_quota":  cluster.LabelCPUQuota,
	"cpu_shares": cluster.LabelCPUShares,
	"cpuset":     cluster.LabelCPUSet,
	"ipc":        cluster.LabelIPC,
	"pid":        cluster.LabelPID,
	"runtime":    cluster.LabelRuntime,
}

// convertRunOptions turns the keys of runOptionLabels into their labels.
func (a *adapter) convertRunOptions(name string) {
	for _, key := range slices.Sorted(maps.Keys(runOptionLabels)) {
		v := a.lastValue(name, key)
		label, value := runOptionLabels[key], a.text(v)

		// `docker stack deploy` ignores these two, and convertNamespaces reads their other values.
		isNamespace := key == "pid" || key == "ipc"
		if v == nil || (isNamespace && (value != "host" || !a.IsComposeMode)) {
			continue
		}

		a.takeKey(name, key)
		if _, err := cluster.ParseRunOptions(map[string]string{label: value}); err != nil {
			a.refuse(fmt.Sprintf("services.%s.%s: %s", name, key, err), name, key)
		} else if value != "" {
			a.setContainerLabel(name, label, value)
		}

		if key == "ipc" {
			a.takeKey(name, "shm_size") // as in Docker; its tmpfs would hide the host's /dev/shm
		}
	}
}

// convertExtraHosts turns extra_hosts that give a name a list of addresses into a line for each address.
func convertExtraHosts(s map[string]any) {
	hosts := mappingAt(s, "extra_hosts")
	var lines []any
	for _, host := range slices.Sorted(maps.Keys(hosts)) {
		for _, address := range asList(hosts[host]) {
			lines = append(lines, fmt.Sprintf("%s:%v", host, address))
		}
	}

	for _, addresses := range hosts {
		if _, isList := addresses.([]any); isList {
			s["extra_hosts"] = lines
		}
	}
}

// convertLabelFiles moves the labels of label_file into labels, unless they are there.
func (a *adapter) convertLabelFiles(name string, s map[string]any) {
	if s["label_file"] == nil {
		return
	}

	labels := map[string]string{}
	for i, entry := range asList(s["label_file"]) {
		text, err := a.readEnvFile(a.text(entry))
		warning := ""
		if err == nil {
			warning, err = a.parseEnv(a.text(entry), text, labels)
		}

		if err != nil {
			a.refuse(fmt.Sprintf("services.%s.label_file: %s", name, err), name, "label_file", strconv.Itoa(i))
		} else if warning != "" {
			a.warn(fmt.Sprintf("services.%s.label_file: %s", name, warning), name, "label_file", strconv.Itoa(i))
		}
	}

	delete(s, "label_file")
	a.addDefaults(s, "labels", labels)
}

// convertInterfaceNames turns the interface_name of a service's networks into the option that means the same.
func convertInterfaceNames(s map[string]any) {
	for key := range mappingAt(s, "networks") {
		if network := mappingAt(s, "networks", key); network["interface_name"] != nil {
			setEntry(network, "driver_opts", "com.docker.network.endpoint.ifname", network["interface_name"])
			delete(network, "interface_name")
		}
	}
}

// takeSwap moves memswap_limit and mem_swappiness into the service's extras. The memory limit must be under deploy.
func (a *adapter) takeSwap(name string) {
	e := a.extrasOf(name)
	for _, v := range a.takeKey(name, "mem_swappiness") {
		n, err := strconv.ParseInt(a.text(v), 10, 64)
		if err != nil || n < 0 || n > 100 {
			msg := fmt.Sprintf("services.%s.mem_swappiness: %q is not a number from 0 to 100", name, a.text(v))
			a.refuse(msg, name, "mem_swappiness")
			continue
		}

		e.swappiness = &n
	}

	var memory int64
	for s := range a.definitions(name) {
		if limit := mappingAt(s, "deploy", "resources", "limits")["memory"]; limit != nil {
			memory, _ = units.RAMInBytes(a.text(limit)) // checked by convertLimits
		}
	}

	for _, v := range a.takeKey(name, "memswap_limit") {
		total, err := units.RAMInBytes(a.text(v))
		swap := total - memory
		switch {
		case a.text(v) == "0":
		case a.text(v) == "-1" && memory > 0:
			e.swap = new(int64(-1))
		case err == nil && memory > 0 && swap >= 0:
			e.swap = &swap
		default:
			msg := fmt.Sprintf("services.%s.memswap_limit: %q needs a memory limit, and is -1 or a size of at least "+
				"that: it counts memory and swap", name, a.text(v))
			a.refuse(msg, name, "memswap_limit")
		}

		if e.swap != nil {
			e.memswapLimit = a.text(v)
		}
	}
}

// formatDevice returns an entry of devices as HOST[:CONTAINER[:PERMISSIONS]], or "" if it is malformed.
func formatDevice(entry any) string {
	if short, ok := entry.(string); ok {
		return short
	}

	long := maps.Clone(mappingOf(entry))
	var parts []string
	for _, key := range []string{"source", "target", "permissions"} {
		if text, _ := long[key].(string); text != "" {
			parts = append(parts, text)
			delete(long, key)
		} else if key == "source" {
			return ""
		}
	}

	if len(long) > 0 {
		return ""
	}
	return strings.Join(parts, ":")
}
