package brand

import (
	"io"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"
)

// rewrittenOutput lists, by command, the streams that are safe to rewrite because they carry docker/cli's own
// messages rather than user data. For `info` this includes the line with the swarm's error, which suggests a command
// to run.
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

// streamSet is a bit set that selects parts of a command's output.
type streamSet int

const (
	stdout streamSet = 1 << iota
	stderr
	errorLines // lines on stdout that start with errorLinePrefix
)

// errorLinePrefix starts the line on which `info` prints the swarm's error.
const errorLinePrefix = "  Error: "

// Cli wraps docker/cli's Cli and rewrites the output of the commands in [rewrittenOutput].
type Cli struct {
	*command.DockerCli
	rewriter func() *Rewriter
	out, err *streams.Out // nil if not rewritten
}

// NewCli wraps c. It calls rewriter only when a command with rewritten output runs.
func NewCli(c *command.DockerCli, rewriter func() *Rewriter) *Cli {
	return &Cli{DockerCli: c, rewriter: rewriter}
}

// Out returns the standard output stream.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.DockerCli.Out()
}

// Err returns the standard error stream.
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.DockerCli.Err()
}

// Wrap enables rewriting for the commands in [rewrittenOutput]. It returns those it cannot find under root, so that a
// test can catch changes in docker/cli.
func (c *Cli) Wrap(root *cobra.Command) (missing []string) {
	for path, which := range rewrittenOutput {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || len(rest) > 0 || cmd.RunE == nil {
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

// rewriteStream returns a stream to dst that rewrites each write starting with prefix. It counts as a terminal if dst
// does. It then reports the terminal size of stdin, because streams.Out takes a descriptor only from a file.
func rewriteStream(dst *streams.Out, rw *Rewriter, prefix string) *streams.Out {
	out := streams.NewOut(rewritingWriter{dst, rw, prefix})
	out.SetIsTerminal(dst.IsTerminal())
	return out
}

// rewritingWriter rewrites each write separately. That suffices because docker/cli writes a message in one call.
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
