package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// maxParallelNodes limits how many nodes are asked for sizes at a time.
const maxParallelNodes = 32

// addSwarmFlag adds --swarm to `volume ls`.
func addSwarmFlag(ls *cobra.Command, cli command.Cli) {
	run := ls.RunE
	swarm := ls.Flags().Bool("swarm", false, "List the services' volumes on all nodes")
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if !*swarm {
			return run(cmd, args)
		}

		flags := cmd.Flags()
		if flags.Changed("filter") || flags.Changed("cluster") {
			return errors.New("--swarm cannot be combined with --filter or --cluster")
		}

		format := flags.Lookup("format").Value.String()
		if quiet, _ := flags.GetBool("quiet"); quiet {
			format = "{{.Ref}}"
		}
		if format == "table" {
			format = ""
		}

		return runList(cmd.Context(), cli, format)
	}
}

func runList(ctx context.Context, cli command.Cli, format string) error {
	all, err := fetchVolumes(ctx, cli, "")
	if err != nil {
		return err
	}

	refreshSizes(ctx, cli, all)
	body, err := json.Marshal(all)
	if err != nil {
		return err
	}

	table := func(w io.Writer) { printVolumes(w, all, time.Now()) }
	return daemon.Print(cli, format, body, table, all...)
}

// refreshSizes asks the homes for their volumes' sizes. Where one does not respond, the recorded size stays.
func refreshSizes(ctx context.Context, cli command.Cli, all []cluster.VolumeStatus) {
	byHome := map[string]map[string]*cluster.VolumeStatus{}
	for i, v := range all {
		if v.Lost {
			continue
		}

		if byHome[v.HomeID] == nil {
			byHome[v.HomeID] = map[string]*cluster.VolumeStatus{}
		}
		byHome[v.HomeID][v.ID] = &all[i]
	}

	var group errgroup.Group
	group.SetLimit(maxParallelNodes)
	for home, volumes := range byHome {
		group.Go(func() error {
			for _, p := range fetchProgress(ctx, cli, home, "?sizes=1") {
				if v := volumes[p.ID]; v != nil {
					v.Size = cmp.Or(p.Size, v.Size)
				}
			}
			return nil
		})
	}
	_ = group.Wait()
}

func printVolumes(w io.Writer, all []cluster.VolumeStatus, now time.Time) {
	t := daemon.NewTable(w, 6, "VOLUME", "SIZE", "HOME", "USED BY", "COPIES")
	for _, v := range all {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n",
			v.Name, formatSize(v.Size), formatHome(v), formatUsers(listUsers(v)), formatCopies(v.Copies, now))
		for _, a := range v.Aside {
			fmt.Fprintf(t, "%s\t%s\t%s\t(old data)\t-\n", daemon.Printable(a.Name), formatSize(a.Size), a.Node)
		}
	}
	_ = t.Flush() // w is a buffer

	printBackupStates(w, all, now)

	heading := "\nProblems:\n"
	for _, v := range all {
		for _, p := range v.Problems {
			fmt.Fprintf(w, "%s  %s\n", heading, daemon.Printable(p.Text))
			heading = ""
		}
	}
}

func formatSize(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return text.Size(bytes)
}

func formatHome(v cluster.VolumeStatus) string {
	switch {
	case v.Moving != nil && v.Moving.Source != cluster.SourceHome && v.Moving.Source != cluster.SourceCopy:
		return v.Moving.Node + " (restoring)"
	case v.Moving != nil:
		return v.Home + " -> " + v.Moving.Node
	case v.Lost:
		return v.Home + " (lost)"
	}
	return v.Home
}

// listUsers returns the slots that need a volume or, without any, the services that mount it once they start.
func listUsers(v cluster.VolumeStatus) (users []string) {
	if len(v.UsedBy) > 0 {
		return v.UsedBy
	}

	for _, service := range v.Services {
		users = append(users, service+" (no task)")
	}
	return users
}

func formatUsers(slots []string) string {
	if len(slots) > 2 {
		return fmt.Sprintf("%s and %d more", slots[0], len(slots)-1)
	}
	return cmp.Or(strings.Join(slots, ", "), "-")
}

func formatCopies(copies []cluster.CopyStatus, now time.Time) string {
	var parts []string
	for _, c := range copies {
		switch {
		case c.Down:
			parts = append(parts, c.Node+", down")
		case c.At.IsZero():
			parts = append(parts, c.Node+", incomplete")
		default:
			parts = append(parts, c.Node+", "+FormatAge(c.At, now))
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "none")
}

// FormatAge returns how long ago a time was, in words.
func FormatAge(at, now time.Time) string {
	return strings.ToLower(units.HumanDuration(max(now.Sub(at), time.Second))) + " ago"
}
