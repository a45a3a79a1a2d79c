// Package composekey names the settings of a service as a Compose file does, for plans, errors and the console.
package composekey

import (
	"regexp"
	"strings"
)

// fieldKeys has the fields whose key is not their name in snake case. It is indexed by a field's path without list and
// map indexes, and gives the key below the parent's key. A field that Compose does not have as a level gives "".
var fieldKeys = map[string]string{
	"Args":            "command",
	"CapabilityAdd":   "cap_add",
	"CapabilityDrop":  "cap_drop",
	"Command":         "entrypoint",
	"ContainerLabels": "labels",
	"Dir":             "working_dir",
	"Env":             "environment",
	"Groups":          "group_add",
	"Hosts":           "extra_hosts",
	"LogDriver":       "logging",
	"LogDriver.Name":  "driver",
	"OpenStdin":       "stdin_open",

	"DNSConfig":             "",
	"DNSConfig.Nameservers": "dns",
	"DNSConfig.Options":     "dns_opt",
	"DNSConfig.Search":      "dns_search",

	"Privileges":                 "security_opt",
	"Privileges.AppArmor":        "apparmor",
	"Privileges.NoNewPrivileges": "no-new-privileges",
	"Privileges.SELinuxContext":  "label",

	"Configs.ConfigName":   "source",
	"Configs.File":         "",
	"Configs.File.Name":    "target",
	"Secrets.SecretName":   "source",
	"Secrets.File":         "",
	"Secrets.File.Name":    "target",
	"Mounts":               "volumes",
	"Mounts.BindOptions":   "bind",
	"Mounts.DriverConfig":  "driver",
	"Mounts.NoCopy":        "nocopy",
	"Mounts.TmpfsOptions":  "tmpfs",
	"Mounts.VolumeOptions": "volume",
	"Ports.PublishMode":    "mode",
	"Ports.PublishedPort":  "published",
	"Ports.TargetPort":     "target",

	"EndpointMode":          "deploy.endpoint_mode",
	"Labels":                "deploy.labels",
	"Mode":                  "deploy.mode",
	"Placement":             "deploy.placement",
	"Placement.MaxReplicas": "max_replicas_per_node",
	"Replicas":              "deploy.replicas",
	"RestartPolicy":         "deploy.restart_policy",
	"RollbackConfig":        "deploy.rollback_config",
	"UpdateConfig":          "deploy.update_config",

	"Limits":                   "deploy.resources.limits",
	"Limits.MemoryBytes":       "memory",
	"Limits.NanoCPUs":          "cpus",
	"MemorySwappiness":         "mem_swappiness",
	"Reservations":             "deploy.resources.reservations",
	"Reservations.MemoryBytes": "memory",
	"Reservations.NanoCPUs":    "cpus",
	"SwapBytes":                "swap", // memswap_limit would also count the memory
}

// wholeKeys has the settings that a file writes in another place altogether. Most travel in labels, because Docker's
// spec has no field for them.
var wholeKeys = map[string]string{
	"ContainerLabels[shoal.cpu-period]":   "cpu_period",
	"ContainerLabels[shoal.cpu-quota]":    "cpu_quota",
	"ContainerLabels[shoal.cpu-shares]":   "cpu_shares",
	"ContainerLabels[shoal.cpuset]":       "cpuset",
	"ContainerLabels[shoal.ipc]":          "ipc",
	"ContainerLabels[shoal.pid]":          "pid",
	"ContainerLabels[shoal.runtime]":      "runtime",
	"ContainerLabels[shoal.device-rules]": "device_cgroup_rules",
	"ContainerLabels[shoal.devices]":      "devices",
	"ContainerLabels[shoal.gpus]":         "gpus",
	"ContainerLabels[shoal.network-of]":   "network_mode",
	"ContainerLabels[shoal.pid-of]":       "pid",
	"ContainerLabels[shoal.post-start]":   "post_start",
	"ContainerLabels[shoal.pre-start]":    "pre_start",
	"ContainerLabels[shoal.pre-stop]":     "pre_stop",
	"ContainerLabels[shoal.privileged]":   "privileged",
	"EndpointSpec.Mode":                   "deploy.endpoint_mode",
	"Labels[com.docker.stack.image]":      "image",
	"Labels[shoal.restarts-with]":         "depends_on",
	"Labels[shoal.depends-on]":            "depends_on",
	"Labels[shoal.volumes-from]":          "volumes_from",
	"Mode.Replicated.Replicas":            "deploy.replicas",
}

var (
	// specLevels matches the levels of Docker's spec that a path may begin with, and that say nothing.
	specLevels = regexp.MustCompile(`^((TaskTemplate|ContainerSpec|EndpointSpec|Resources)\.)+`)
	// labelField matches a label in a JSON path, where no brackets mark its name.
	labelField   = regexp.MustCompile(`^([^\[]*Labels)\.(.+)$`)
	segment      = regexp.MustCompile(`\[[^\]]*\]|[^.\[]+`)
	wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)
)

// Of returns the Compose key for a path in a service's spec: "environment[TZ]" for "Env[TZ]". A setting that Compose
// lacks gets its name in Compose's style, and a Compose key is returned as it is.
func Of(path string) string {
	path = strings.Replace(path, "TaskTemplate.ContainerSpec.Labels", "ContainerLabels", 1)
	path = labelField.ReplaceAllString(path, "$1[$2]")
	if key, ok := wholeKeys[path]; ok {
		return key
	}

	var key strings.Builder
	var fields []string
	for _, part := range segment.FindAllString(specLevels.ReplaceAllString(path, ""), -1) {
		if strings.HasPrefix(part, "[") {
			key.WriteString(part)
			continue
		}

		fields = append(fields, part)
		name, ok := fieldKeys[strings.Join(fields, ".")]
		if !ok {
			name = strings.ToLower(wordBoundary.ReplaceAllString(part, "${1}_${2}"))
		}
		if name != "" {
			key.WriteString("." + name)
		}
	}
	return strings.TrimPrefix(key.String(), ".")
}
