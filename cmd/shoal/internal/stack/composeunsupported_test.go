package stack

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// parseCompose runs `shoal compose` up to the body of its subcommand, and returns that command if it gets there.
func parseCompose(t *testing.T, args ...string) (reached *cobra.Command, err error) {
	dockerCLI, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}

	cli := dryrun.NewCli(dockerCLI)
	parent := newComposeCommand(cli)
	root := &cobra.Command{Use: "shoal", TraverseChildren: true, SilenceUsage: true}
	root.SetErr(io.Discard)
	root.AddCommand(parent)
	cli.AddCommands(root)

	for _, cmd := range parent.Commands() {
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = func(*cobra.Command, []string) error {
			reached = cmd
			return nil
		}
	}

	root.SetArgs(append([]string{"compose"}, args...))
	err = root.Execute()
	return reached, err
}

func TestEveryCommandAndFlagOfComposeWorksOrNamesAnAlternative(t *testing.T) {
	list, err := os.ReadFile("testdata/compose5.txt")
	if err != nil {
		t.Fatal(err)
	}

	for _, line := range strings.Split(strings.TrimSpace(string(list)), "\n")[1:] {
		words := strings.Fields(line)
		for _, flag := range append(words[1:], "--dry-run") {
			spellings, hasValue := strings.CutSuffix(flag, "=")
			long := spellings[strings.Index(spellings, "--")+2:]
			for spelling := range strings.SplitSeq(spellings, ",") {
				args := []string{words[0], spelling}
				if hasValue {
					args = append(args, "1")
				}
				if words[0] == "compose" {
					args = append(args[1:], "up")
				}

				checkAnswer(t, long, args)
			}
		}
	}
}

// checkAnswer fails unless the arguments set the flag with the long name, or are refused with advice.
func checkAnswer(t *testing.T, long string, args []string) {
	cmd, err := parseCompose(t, args...)
	if err != nil {
		if !errdefs.IsNotImplemented(err) || !strings.Contains(err.Error(), "Use") {
			t.Errorf("%q: got %v, want success or what to use instead", args, err)
		}
		return
	}

	isSet := cmd != nil && (cmd.Flags().Changed(long) || cmd.Parent().Flags().Changed(long))
	if !isSet || cmd.Flags().NArg() > 0 {
		t.Errorf("%q: got no error, want that --%s is set and takes any value", args, long)
	}
}
