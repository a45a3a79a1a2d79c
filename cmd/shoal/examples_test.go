package main

import (
	"io"
	"maps"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/commands"
	"github.com/mattn/go-shellwords"
	"github.com/spf13/cobra"
)

// TestExamples checks that each command which docker/cli lacks has an example, and that its command takes it.
func TestExamples(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}

	stock := &cobra.Command{Use: "shoal"}
	commands.AddCommands(stock, dc)
	root, _, _ := newRoot(dc)
	dockers, all := indexCommands(stock), indexCommands(root)

	for name := range exampleArgs {
		if all["shoal "+name] == nil {
			t.Errorf("exampleArgs has %q, which is no command", name)
		}
	}

	for path, c := range all {
		isOwn := dockers[path] == nil && c.IsAvailableCommand() && !c.HasSubCommands()
		if !isOwn && exampleArgs[strings.TrimPrefix(path, "shoal ")] == nil {
			continue
		}
		if !strings.Contains(c.Example, path) {
			t.Errorf("%s has no example: add one to exampleArgs", path)
		}

		for line := range strings.Lines(c.Example) {
			line = strings.TrimSuffix(line, "\n")
			if len(line) > 80 {
				t.Errorf("example %q has %d columns, want at most 80", line, len(line))
			}

			fresh, _, _ := newRoot(dc) // flags keep their values
			if err := parseExample(fresh, line); err != nil {
				t.Errorf("example %q: %v", line, err)
			}
		}
	}
}

// indexCommands returns the commands below parent by their paths.
func indexCommands(parent *cobra.Command) map[string]*cobra.Command {
	index := map[string]*cobra.Command{}
	for _, c := range parent.Commands() {
		index[c.CommandPath()] = c
		maps.Copy(index, indexCommands(c))
	}
	return index
}

// parseExample checks the flags and arguments of the line's call of shoal, up to a redirection.
func parseExample(root *cobra.Command, line string) error {
	_, call, _ := strings.Cut(line, "shoal ")
	words, err := shellwords.Parse(call)
	if err != nil {
		return err
	}

	c, args, err := root.Find(words)
	if err != nil {
		return err
	}
	if err := c.ParseFlags(args); err != nil {
		return err
	}
	return c.ValidateArgs(c.Flags().Args())
}
