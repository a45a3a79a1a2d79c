package main

import (
	"io"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

// These commands, below these parents, show what operators have written: labels, variables, files.
var (
	showingCommands = []string{"ls", "ps", "inspect", "services", "history"}
	showingParents  = []string{"service", "stack", "config", "secret", "network", "node", "volume"}
)

// guardTerminal keeps the text that such a command shows from steering the terminal. A file or a pipe gets it as it
// is, and so does a --format, which may have colors.
func guardTerminal(dc *command.DockerCli, cmd *cobra.Command) error {
	shows := slices.Contains(showingCommands, cmd.Name()) && slices.Contains(showingParents, cmd.Parent().Name())
	if !shows || !dc.Out().IsTerminal() {
		return nil
	}
	return command.WithOutputStream(printableWriter{dc.Out(), cmd})(dc)
}

type printableWriter struct {
	terminal io.Writer
	cmd      *cobra.Command // its flags are parsed by the first write
}

func (w printableWriter) Write(text []byte) (int, error) {
	if format, _ := w.cmd.Flags().GetString("format"); format != "" && format != "pretty" {
		return w.terminal.Write(text)
	}

	if _, err := io.WriteString(w.terminal, daemon.PrintableLines(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}
