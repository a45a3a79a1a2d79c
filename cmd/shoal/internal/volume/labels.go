package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	volumetypes "github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

// addLabelWarnings makes commands warn of settings among the labels of a volume that was made by hand. The managers
// read settings only from services: a node must not choose the backup place whose key it gets.
func addLabelWarnings(root *cobra.Command, cli command.Cli) {
	after := func(path string, warn func(cmd *cobra.Command, args []string)) {
		if cmd, rest, err := root.Find(strings.Fields(path)); err == nil && len(rest) == 0 {
			cmd.PostRun = warn
		}
	}

	after("volume create", func(cmd *cobra.Command, _ []string) { warnOfLabelFlags(cli, cmd) })
	after("service create", func(cmd *cobra.Command, _ []string) {
		if name, _ := cmd.Flags().GetString("name"); cmd.Flags().Changed("mount") {
			warnOfMountedLabels(cmd.Context(), cli, func(s swarm.Service) bool {
				return name == "" || s.Spec.Name == name
			})
		}
	})
	after("service update", func(cmd *cobra.Command, args []string) {
		warnOfMountedLabels(cmd.Context(), cli, func(s swarm.Service) bool {
			return s.Spec.Name == args[0] || strings.HasPrefix(s.ID, args[0])
		})
	})
	after("deploy", func(cmd *cobra.Command, _ []string) { // its arguments do not name the stack
		warnOfMountedLabels(cmd.Context(), cli, func(s swarm.Service) bool {
			return s.Spec.Labels[cluster.LabelStack] != ""
		})
	})
	after("stack deploy", func(cmd *cobra.Command, args []string) {
		warnOfMountedLabels(cmd.Context(), cli, func(s swarm.Service) bool {
			return slices.Contains(args, s.Spec.Labels[cluster.LabelStack])
		})
	})
}

// warnOfLabelFlags warns if `volume create` was given labels of Shoal's.
func warnOfLabelFlags(cli command.Cli, cmd *cobra.Command) {
	flag, ok := cmd.Flags().Lookup("label").Value.(interface{ GetSlice() []string })
	if !ok {
		return
	}

	var keys []string
	for _, label := range flag.GetSlice() {
		if key, _, _ := strings.Cut(label, "="); strings.HasPrefix(strings.ToLower(key), "shoal.") {
			keys = append(keys, key)
		}
	}

	if len(keys) > 0 {
		fmt.Fprintf(cli.Err(), "WARNING: labels without effect here: %s\n"+
			"Put them on the service's mount, or use shoal volume update once a task has run.\n",
			strings.Join(keys, ", "))
	}
}

// warnOfMountedLabels warns of this node's volumes whose labels promise what the deployed services' mounts do not.
func warnOfMountedLabels(ctx context.Context, cli command.Cli, isDeployed func(swarm.Service) bool) {
	labeled := fetchLabeled(ctx, cli)
	if len(labeled) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()

	services, _ := cli.Client().ServiceList(ctx, client.ServiceListOptions{}) // the deploy stands without a warning
	deployed := slices.DeleteFunc(services.Items, func(s swarm.Service) bool { return !isDeployed(s) })
	known, _ := fetchVolumes(ctx, cli, "")
	for _, name := range slices.Sorted(maps.Keys(labeled)) {
		settings, mounted := mountSettings(deployed, name)
		for _, v := range known {
			if v.Name == name && v.Settings != (cluster.VolumeSettings{}) {
				settings = v.Settings
			}
		}

		if mounted {
			fmt.Fprint(cli.Err(), describeIdleLabels(name, labeled[name], settings))
		}
	}
}

// mountSettings returns the settings that the services' mounts give a volume, and whether there is such a mount.
func mountSettings(services []swarm.Service, name string) (settings cluster.VolumeSettings, mounted bool) {
	for _, s := range services {
		if s.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}

		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Source == name {
				_ = settings.Apply(cluster.SettingLabels(m)) // the managers have validated them
				mounted = true
			}
		}
	}
	return settings, mounted
}

// warnOfLabelsAtHomes warns of the volumes whose labels on their homes promise what their records do not.
func warnOfLabelsAtHomes(ctx context.Context, cli command.Cli, all []cluster.VolumeStatus) {
	byHome := map[string][]int{}
	for i, v := range all {
		if !v.Lost {
			byHome[v.HomeID] = append(byHome[v.HomeID], i)
		}
	}

	warnings := make([]string, len(all))
	var group errgroup.Group
	group.SetLimit(maxParallelNodes)
	for home, indexes := range byHome {
		group.Go(func() error {
			labeled := fetchLabeled(ctx, onNode(cli, home))
			for _, i := range indexes {
				warnings[i] = describeIdleLabels(all[i].Ref, labeled[all[i].Name], all[i].Settings)
			}
			return nil
		})
	}
	_ = group.Wait()

	fmt.Fprint(cli.Err(), strings.Join(warnings, ""))
}

// fetchLabeled returns, by name, the settings among the labels of a node's volumes, or nothing if it does not respond.
// It omits the volumes of stacks, which have the labels of the mount that created them for good.
func fetchLabeled(ctx context.Context, cli command.Cli) map[string]map[string]string {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()

	var list volumetypes.ListResponse
	_, _ = daemon.GetJSON(ctx, cli, "/volumes", &list)

	labeled := map[string]map[string]string{}
	for _, v := range list.Volumes {
		if settings := cluster.OnlySettings(v.Labels); len(settings) > 0 && v.Labels[cluster.LabelStack] == "" {
			labeled[v.Name] = settings
		}
	}
	return labeled
}

// describeIdleLabels returns a warning if a volume's own labels ask for copies or backups that it does not get, or "".
func describeIdleLabels(ref string, labels map[string]string, settings cluster.VolumeSettings) string {
	var lacks, flags []string
	if n := labels[cluster.LabelCopies]; n != "" && n != "0" && settings.Copies == 0 {
		lacks, flags = append(lacks, "replicas"), append(flags, "--copies N")
	}
	if place := labels[cluster.LabelBackup]; place != "" && place != "none" && settings.Backup.Place == "" {
		lacks, flags = append(lacks, "backups"), append(flags, "--backup PLACE")
	}

	if len(lacks) == 0 {
		return ""
	}
	return fmt.Sprintf("WARNING: volume %s gets no %s: its own labels have no effect.\n"+
		"Put them on the mount, or run: shoal volume update %s %[1]s\n",
		daemon.Printable(ref), strings.Join(lacks, " or "), strings.Join(flags, " "))
}
