package brand

import (
	"io"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"
)

// rewrittenOutput is the commands whose output is docker/cli's own words and no data of the user's, so that it may be changed
// as it is written. Of `image ls` that is stderr only: what it lists is the user's. Of `info` it is what the daemon says is
// wrong, too, which names the command that helps.
var rewrittenOutput = map[string]streamSet{
	"swarm init":       stdout | stderr,
	"swarm join-token": stdout | stderr,
	"swarm unlock-key": stdout | stderr,
	"swarm ca":         stderr,
	"swarm update":     stdout | stderr,
	"service create":   stdout | stderr,
	"service update":   stdout | stderr,
	"service rollback": stdout | stderr,
	"service scale":    stdout | stderr,
	"stack deploy":     stdout | stderr,
	"network rm":       stdout | stderr,
	"login":            stderr,
	"image ls":         stderr,
	"images":           stderr,
	"info":             stderr | errorLines,
	"system info":      stderr | errorLines,
}

type streamSet int

const (
	stdout streamSet = 1 << iota
	stderr
	errorLines // lines of the standard output that begin with wrongLine
)

// errorLinePrefix is how `info` begins the line with the swarm's error.
const errorLinePrefix = "  Error: "

// Cli is docker/cli's Cli with streams that change texts while a command of [rewrittenOutput] runs.
type Cli struct {
	*command.DockerCli
	rewriter func() *Rewriter
	out, err *streams.Out // nil: unchanged
}

// NewCli wraps a Cli; texts is called once a command begins whose output is changed.
func NewCli(c *command.DockerCli, rewriter func() *Rewriter) *Cli {
	return &Cli{DockerCli: c, rewriter: rewriter}
}

// Out is the standard output.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.DockerCli.Out()
}

// Err is the standard error.
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.DockerCli.Err()
}

// Wrap makes the commands of [rewrittenOutput] under root change their output. It returns the paths that the tree does not
// have, which a test wants to know after an upgrade of docker/cli.
func (c *Cli) Wrap(root *cobra.Command) (missing []string) {
	for path, which := range rewrittenOutput {
		cmd := findCommand(root, strings.Fields(path))
		if cmd == nil || cmd.RunE == nil {
			missing = append(missing, path)
			continue
		}

		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			rw := c.rewriter()
			if which&stdout != 0 {
				c.out = rewriteStream(c.DockerCli.Out(), rw, "")
			}

			if which&errorLines != 0 {
				c.out = rewriteStream(c.DockerCli.Out(), rw, errorLinePrefix)
			}

			if which&stderr != 0 {
				c.err = rewriteStream(c.DockerCli.Err(), rw, "")
			}

			return run(cmd, args)
		}
	}

	return missing
}

func findCommand(c *cobra.Command, path []string) *cobra.Command {
	if len(path) == 0 {
		return c
	}

	for _, child := range c.Commands() {
		if child.Name() == path[0] {
			return findCommand(child, path[1:])
		}
	}

	return nil
}

// rewriteStream is a stream like o with other texts, or only those that begin with something. It is a terminal if o is one; the terminal's size is then that of
// stdin, since the type takes a descriptor only from a file.
func rewriteStream(dst *streams.Out, rw *Rewriter, prefix string) *streams.Out {
	out := streams.NewOut(rewritingWriter{dst, rw, prefix})
	out.SetIsTerminal(dst.IsTerminal())
	return out
}

// rewritingWriter changes each write by itself: docker/cli writes a message with one call.
type rewritingWriter struct {
	dst      io.Writer
	rewriter *Rewriter
	prefix   string
}

func (w rewritingWriter) Write(b []byte) (int, error) {
	text := string(b)
	if strings.HasPrefix(text, w.prefix) {
		text = w.rewriter.rewrite(text)
	}
	if _, err := io.WriteString(w.dst, text); err != nil {
		return 0, err
	}
	return len(b), nil
}
