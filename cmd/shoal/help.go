package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/lib/text"
)

// helpGroups lists the commands that the first help page describes, in the order in which a user needs them. It only
// names the others, which are Docker's.
var helpGroups = []struct{ title, names string }{
	{"Your application", "deploy status compose env console edge backup alert debug port-forward"},
	{"Machines", "up cloud node doctor upgrade takeover setup uninstall"},
	{"The swarm", "stack service secret config volume network ports top dns registry token policy swarm"},
	{"Help", "docs"},
}

const rootUsage = `Usage:  shoal [OPTIONS] COMMAND

{{.Short}}
%s

Global Options:
{{wrappedFlagUsages . | trimRightSpace}}

Run 'shoal COMMAND --help' for more information on a command.
`

// meant holds the commands for the words that other tools have.
var meant = map[string]string{
	"down":     "compose down",
	"init":     "swarm init",
	"join":     "swarm join",
	"manual":   "docs",
	"plan":     "deploy --dry-run",
	"rollback": "stack rollback",
	"scale":    "service scale",
}

// waysBack answers a user who types 'shoal restore' or 'shoal undo'.
const waysBack = `To list what a stack's code and data can go back to: shoal stack history STACK
To restore a whole swarm from its backups: shoal up --restore`

// groupHelp gives the root a help page of its own. The other commands inherit docker/cli's.
func groupHelp(root *cobra.Command) {
	page := fmt.Sprintf(rootUsage, listCommands(root))
	root.SetUsageTemplate("{{if .HasParent}}" + root.UsageTemplate() + "{{else}}" + page + "{{end}}")
}

func listCommands(root *cobra.Command) string {
	var page strings.Builder
	var described, others []string
	for _, group := range helpGroups {
		fmt.Fprintf(&page, "\n%s:\n", group.title)
		for name := range strings.FieldsSeq(group.names) {
			fmt.Fprintf(&page, "  %-13s %s\n", name, findSubcommand(root, name).Short)
			described = append(described, name)
		}
	}

	for _, c := range root.Commands() {
		if c.IsAvailableCommand() && !slices.Contains(described, c.Name()) {
			others = append(others, c.Name())
		}
	}
	return page.String() + "\nContainers, images and contexts:\n" + progress.Wrap("  "+strings.Join(others, ", "), "  ")
}

// suggestCommand adds to the error for an unknown command what may have been meant.
func suggestCommand(err error, root *cobra.Command, args []string) error {
	if errdefs.IsNotImplemented(err) { // the command is known, and its refusal names the alternative
		return err
	}

	parent, rest, _ := root.Find(args)
	if parent == nil || !parent.HasSubCommands() || len(rest) == 0 || strings.HasPrefix(rest[0], "-") {
		return err
	}

	if parent == root && (rest[0] == "restore" || rest[0] == "undo") {
		return fmt.Errorf("%w\n\n%s", err, waysBack)
	}

	parent.SuggestionsMinimumDistance = 2
	found := parent.SuggestionsFor(rest[0])
	if parent == root && meant[rest[0]] != "" {
		found = []string{meant[rest[0]]}
	}
	if len(found) == 0 || len(found) > 3 {
		return err
	}

	path := parent.CommandPath() + " "
	return fmt.Errorf("%w\n\nYou may mean '%s%s'", err, path, strings.Join(found, "' or '"+path))
}

// suggestFlag returns Docker's error for a flag, and adds to that for an unknown one what may have been meant.
func suggestFlag(cmd *cobra.Command, cause error) error {
	const shortest = 4 // two slips turn a shorter name into many others

	err := cli.FlagErrorFunc(cmd, cause)
	unknown, isUnknown := errors.AsType[*pflag.NotExistError](cause)
	if !isUnknown || len(unknown.GetSpecifiedName()) < shortest {
		return err
	}

	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})

	typed := unknown.GetSpecifiedName()
	if nearest := text.Nearest(typed, names); text.IsNear(typed, nearest) {
		return fmt.Errorf("%w\n\nYou may mean '--%s'", err, nearest)
	}
	return err
}
