// Package access adds flags for host access that Docker denies to services: --privileged and --device on `service
// create` and `service update`. It also adds `swarm update --allow-privileged`, without which the daemon refuses
// both, and the swarm's other settings that Docker lacks: --max-replicas, --floating-address, --data and
// --share-images.
//
// The flags only set labels on the service or the swarm, which any client can do. The daemon
// enforces the policy.
package access

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/internal/cluster"
)

// These labels must match those in internal/cluster.
const (
	labelMaxReplicas = "shoal.max-replicas"
	labelFloating    = "shoal.floating-address"
)

const (
	flagPrivileged  = "privileged"
	flagDevice      = "device"
	flagDeviceAdd   = "device-add"
	flagDeviceRm    = "device-rm"
	flagMaxReplicas = "max-replicas"
	flagAllow       = "allow-privileged"
	flagFloating    = "floating-address"
	flagData        = "data"
	flagShareImages = "share-images"
)

// AddFlags adds the package's flags to the commands under root.
func AddFlags(root *cobra.Command, cli command.Cli) {
	for path, add := range map[string]func(*cobra.Command, command.Cli){
		"service create": addCreateFlags,
		"service update": addUpdateFlags,
		"swarm update":   addSwarmFlags,
	} {
		if c, _, err := root.Find(strings.Fields(path)); err == nil && c != root && c.RunE != nil {
			add(c, cli)
		}
	}
}

// runBefore makes c call f first. If f fails, the command does not run.
func runBefore(c *cobra.Command, f func(c *cobra.Command, args []string) error) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := f(c, args); err != nil {
			return err
		}
		return run(c, args)
	}
}

func addCreateFlags(c *cobra.Command, _ command.Cli) {
	privileged := c.Flags().Bool(flagPrivileged, false,
		"Give extended privileges to the containers, if the swarm allows it")
	devices := c.Flags().StringArray(flagDevice, nil,
		"Add a host device to the containers, if the swarm allows it")

	runBefore(c, func(c *cobra.Command, _ []string) error {
		if *privileged {
			if err := c.Flags().Set("label", cluster.LabelPrivileged+"=true"); err != nil {
				return err
			}
		}

		if len(*devices) == 0 {
			return nil
		}

		return c.Flags().Set("label", cluster.LabelDevices+"="+strings.Join(*devices, ","))
	})
}

func addUpdateFlags(c *cobra.Command, cli command.Cli) {
	privileged := c.Flags().Bool(flagPrivileged, false,
		"Give extended privileges to the containers, if the swarm allows it (true|false)")
	add := c.Flags().StringArray(flagDeviceAdd, nil,
		"Add a host device to the containers, if the swarm allows it")
	rm := c.Flags().StringArray(flagDeviceRm, nil, "Remove a device by its path on the node")

	runBefore(c, func(c *cobra.Command, args []string) error {
		flags := c.Flags()
		if flags.Changed(flagPrivileged) {
			value := ""
			if *privileged {
				value = "true"
			}

			if err := setLabel(flags, cluster.LabelPrivileged, value); err != nil {
				return err
			}
		}

		if len(*add)+len(*rm) == 0 {
			return nil
		}

		s, err := cli.Client().ServiceInspect(c.Context(), args[0], client.ServiceInspectOptions{})
		if err != nil {
			return err
		}

		devices := editDeviceList(s.Service.Spec.Labels[cluster.LabelDevices], *add, *rm)
		return setLabel(flags, cluster.LabelDevices, devices)
	})
}

// editDeviceList returns the comma-separated list current plus the devices in add, minus those whose host path is in
// rm.
func editDeviceList(current string, add, rm []string) string {
	var list []string
	for _, d := range append(strings.Split(current, ","), add...) {
		host, _, _ := strings.Cut(d, ":")
		if d != "" && !slices.Contains(rm, host) && !slices.Contains(list, d) {
			list = append(list, d)
		}
	}
	return strings.Join(list, ",")
}

// setLabel makes `service update` set a label, or remove it if value is empty.
func setLabel(flags *pflag.FlagSet, label, value string) error {
	if value == "" {
		return flags.Set("label-rm", label)
	}
	return flags.Set("label-add", label+"="+value)
}

func addSwarmFlags(c *cobra.Command, cli command.Cli) {
	allowed := c.Flags().Bool(flagAllow, false, "Allow services with --privileged and --device; "+
		"anyone who can create services then has root on every node (true|false)")
	maxReplicas := c.Flags().Uint64(flagMaxReplicas, 0,
		"Maximum number of tasks of one service (0 for the default: 10000, or 500 per node if that is more)")
	floating := c.Flags().StringSlice(flagFloating, nil,
		"Floating IP addresses that move to a live manager: a `list` of unused addresses in the managers' subnet; "+
			"\"\" unsets it")
	data := c.Flags().String(flagData, "",
		"Default volume affinity: \"follow\" keeps tasks on the node with their data, \"any\" allows any node; "+
			"\"\" unsets it")
	share := c.Flags().Bool(flagShareImages, true,
		"Let nodes fetch registry images and locally tagged images from each other (true|false)")

	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		labels := map[string]string{}
		if c.Flags().Changed(flagAllow) {
			labels[cluster.LabelAllowPrivileged] = strconv.FormatBool(*allowed)
		}

		if c.Flags().Changed(flagMaxReplicas) {
			labels[labelMaxReplicas] = strconv.FormatUint(*maxReplicas, 10)
		}

		if c.Flags().Changed(flagFloating) {
			labels[labelFloating] = strings.Join(*floating, ",")
		}

		if c.Flags().Changed(flagData) {
			labels[cluster.LabelData] = *data
		}

		if c.Flags().Changed(flagShareImages) {
			labels[cluster.LabelShareImages] = strconv.FormatBool(*share)
		}

		if len(labels) == 0 {
			return run(c, args)
		}

		api := cli.Client()
		sw, err := api.SwarmInspect(c.Context(), client.SwarmInspectOptions{})
		if err != nil {
			return err
		}

		if sw.Swarm.Spec.Labels == nil {
			sw.Swarm.Spec.Labels = map[string]string{}
		}

		maps.Copy(sw.Swarm.Spec.Labels, labels)
		if sw.Swarm.Spec.Labels[cluster.LabelData] == "" {
			delete(sw.Swarm.Spec.Labels, cluster.LabelData)
		}

		if _, err := api.SwarmUpdate(c.Context(), client.SwarmUpdateOptions{
			Version: sw.Swarm.Version,
			Spec:    sw.Swarm.Spec,
		}); err != nil {
			return err
		}

		if labels[cluster.LabelAllowPrivileged] == "false" {
			if err := warnPrivilegedServices(c, cli); err != nil {
				return err
			}
		}

		if c.Flags().NFlag() > len(labels) { // Docker's own flags were given too
			return run(c, args)
		}

		_, err = fmt.Fprintln(cli.Out(), "Swarm updated.")
		return err
	}
}

// warnPrivilegedServices warns about each service that uses devices or privileges, because its running tasks keep
// them after the swarm disallows them.
func warnPrivilegedServices(c *cobra.Command, cli command.Cli) error {
	list, err := cli.Client().ServiceList(c.Context(), client.ServiceListOptions{})
	if err != nil {
		return err
	}

	for _, s := range list.Items {
		hasDevices := s.Spec.Labels[cluster.LabelDevices] != "" || s.Spec.Labels[cluster.LabelDeviceRules] != ""
		if on, _ := strconv.ParseBool(s.Spec.Labels[cluster.LabelPrivileged]); on || hasDevices {
			fmt.Fprintf(cli.Err(), "WARNING: service %s has devices or privileges: "+
				"its running tasks keep them, and new tasks stay pending\n", s.Spec.Name)
		}
	}

	return nil
}
