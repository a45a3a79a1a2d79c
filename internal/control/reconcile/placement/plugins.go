package placement

import (
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// The kinds of plugins in a node's description.
const (
	pluginVolume = "Volume"
	pluginLog    = "Log"
)

// builtInPlugins lists the drivers that every node has, even if it does not advertise them.
var builtInPlugins = []swarm.PluginDescription{
	{Type: pluginVolume, Name: "local"},
	{Type: pluginLog, Name: "json-file"},
	{Type: pluginLog, Name: "local"},
	{Type: pluginLog, Name: "none"},
}

// requiredPlugins returns the volume and log drivers that a task needs, other than built-in ones. Network drivers are
// checked when a network is created.
func requiredPlugins(spec *swarm.TaskSpec) []swarm.PluginDescription {
	var out []swarm.PluginDescription
	need := func(kind, name string) {
		p := swarm.PluginDescription{Type: kind, Name: name}
		if name != "" && !slices.Contains(builtInPlugins, p) && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}

	if c := spec.ContainerSpec; c != nil {
		for _, m := range c.Mounts {
			if m.Type == mount.TypeVolume && m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil {
				need(pluginVolume, m.VolumeOptions.DriverConfig.Name)
			}
		}
	}

	if l := spec.LogDriver; l != nil {
		need(pluginLog, l.Name)
	}

	return out
}

// missingPlugins returns the needed plugins that the node lacks.
func missingPlugins(need []swarm.PluginDescription, n *cluster.Node) []swarm.PluginDescription {
	var out []swarm.PluginDescription
	for _, p := range need {
		installed := slices.ContainsFunc(n.Description.Engine.Plugins, func(have swarm.PluginDescription) bool {
			return have.Type == p.Type && (have.Name == p.Name || have.Name == p.Name+":latest")
		})
		if !installed {
			out = append(out, p)
		}
	}

	return out
}
