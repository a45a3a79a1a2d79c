// Package images adds the images that the swarm keeps to `image ls`.
package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// AddFlags adds --swarm to `image ls` and `images`.
func AddFlags(root *cobra.Command, cli command.Cli) {
	for _, path := range [][]string{{"image", "ls"}, {"images"}} {
		if ls, _, err := root.Find(path); err == nil {
			addSwarmFlag(ls, cli)
		}
	}
}

func addSwarmFlag(ls *cobra.Command, cli command.Cli) {
	run := ls.RunE
	swarm := ls.Flags().Bool("swarm", false, "List the images that are stored in the swarm")
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if !*swarm {
			return run(cmd, args)
		}

		format, err := chooseFormat(cmd.Flags(), args)
		if err != nil {
			return err
		}
		return daemon.PrintList(cmd.Context(), cli, shoalapi.PathImages, format, printImages)
	}
}

// chooseFormat returns the format for [daemon.Print]. It refuses the arguments and flags that apply only to a node's
// own images.
func chooseFormat(flags *pflag.FlagSet, args []string) (format string, err error) {
	if len(args) > 0 {
		return "", errors.New("--swarm lists all images, and takes no name")
	}
	for _, name := range []string{"all", "digests", "filter", "no-trunc", "tree"} {
		if flags.Changed(name) {
			return "", errors.New("--swarm cannot be combined with --" + name)
		}
	}

	if quiet, _ := flags.GetBool("quiet"); quiet {
		return "{{.Reference}}", nil
	}

	format = flags.Lookup("format").Value.String()
	if format == "table" {
		return "", nil
	}
	return format, nil
}

// List returns the images that the swarm keeps.
func List(ctx context.Context, cli command.Cli) (all []shoalapi.SwarmImage, err error) {
	_, err = daemon.GetJSON(ctx, cli, shoalapi.PathImages, &all)
	return all, err
}

func printImages(w io.Writer, all []shoalapi.SwarmImage) {
	t := daemon.NewTable(w, 6, "IMAGE", "ID", "SIZE", "COPIES", "USED BY")
	for _, img := range shoalapi.WithoutPlatforms(all) {
		for _, name := range listNames(img) {
			fmt.Fprintf(t, "%s\t%.12s\t%s\t%d/%d\t%s\n", name, strings.TrimPrefix(img.ID, "sha256:"),
				text.Size(img.Size), img.Copies, img.WantedCopies, formatUsers(img.Users))
		}
	}
	_ = t.Flush() // w is a buffer

	heading := "\nProblems:\n"
	for _, img := range all {
		if img.Problem != "" {
			fmt.Fprintf(w, "%s%s\n", heading, progress.Wrap("  "+daemon.Printable(img.Problem), "    "))
			heading = ""
		}
	}
}

// listNames returns the names that get a row: all tags of a pushed image, and otherwise the first name.
func listNames(img shoalapi.SwarmImage) []string {
	tags := slices.DeleteFunc(slices.Clone(img.Names), func(name string) bool { return !cluster.IsSwarmTag(name) })
	if img.Pushed && len(tags) > 0 {
		slices.Sort(tags)
		return tags
	}

	name, _, _ := strings.Cut(img.DisplayName(), "@")
	return []string{name}
}

// formatUsers names the first user, a service if there is one, and counts the rest.
func formatUsers(users []string) string {
	if len(users) == 0 {
		return "-"
	}

	first := users[len(users)-1]
	for _, name := range users {
		if !strings.Contains(name, ".revision.") {
			first = name
			break
		}
	}

	if len(users) == 1 {
		return first
	}
	return fmt.Sprintf("%s +%d", first, len(users)-1)
}
