// Package brand replaces "docker" with "shoal" in the texts of docker/cli's commands.
//
// It rewrites help, errors and the output of the few commands that print advice (see [Cli]). It never rewrites the
// names or output of a user's containers, images and services, nor Docker's own identifiers: docker.io, Docker Hub,
// com.docker.* labels and DOCKER_* variables.
package brand

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// phrases rewrites mentions of the product that are not part of a command line.
var phrases = strings.NewReplacer(
	"Cannot connect to the Docker daemon at", "Cannot connect to the Shoal daemon at",
	"Is the docker daemon running?", "Is shoald running?",
	"failed to connect to the docker API at", "failed to connect to the Shoal API at",
	"trying to connect to the docker API at", "trying to connect to the Shoal API at",
	"Cannot connect to the Docker daemon. Is the docker daemon running on this host?",
	"Cannot connect to the Shoal daemon. Is shoald running on this host?",
	"Docker 18.09 or later is installed on the remote host", "Shoal is installed on the remote host",
	"the Docker host's", "the host's",
	"Docker daemon", "Shoal daemon",
	"docker daemon", "Shoal daemon",
	"Manage Docker image manifests", "Manage Docker image manifests", // a format's name: shield it from the next rule
	"Manage Docker", "Manage Shoal",
	"Show the Docker version", "Show the Shoal version",
	"on Docker objects", "on Shoal objects",
	"Show docker disk usage", "Show disk usage",
	"run the same docker engine version", "run the same version of Shoal",
)

// Rewriter rebrands the texts of one command tree. Use [New] to create one.
type Rewriter struct{ command *regexp.Regexp }

// New returns a Rewriter for the commands under root: "docker image ls" becomes "shoal image ls" because root has an
// `image` command. It compiles a regular expression, so call it only when there is text to rewrite.
func New(root *cobra.Command) *Rewriter {
	var names []string
	for _, c := range root.Commands() {
		names = append(names, regexp.QuoteMeta(c.Name()))
	}
	slices.Sort(names)

	// Skip "docker" inside a name or path, such as com.docker.swarm or /usr/bin/docker.
	pattern := `(^|[^\w./-])docker((?: --?\w[\w-]*(?:=\S*)?)* (?:` + strings.Join(names, "|") + `)\b)`
	return &Rewriter{regexp.MustCompile(pattern)}
}

func (rw *Rewriter) rewrite(s string) string {
	if !strings.Contains(s, "ocker") { // "Docker" or "docker"
		return s
	}

	s = phrases.Replace(s)
	s = rw.command.ReplaceAllString(s, "${1}shoal${2}")
	if rest, ok := strings.CutPrefix(s, "docker: "); ok { // the prefix of errors from `run`
		s = "shoal: " + rest
	}

	return s
}

// RewriteCommand rewrites the help of c, including the summaries of its subcommands.
func (rw *Rewriter) RewriteCommand(c *cobra.Command) {
	rw.rewriteHelp(c)
	for _, child := range c.Commands() {
		child.Short = rw.rewrite(child.Short)
	}
}

// RewriteTree rewrites the help of c and all commands under it.
func (rw *Rewriter) RewriteTree(c *cobra.Command) {
	rw.rewriteHelp(c)
	for _, child := range c.Commands() {
		rw.RewriteTree(child)
	}
}

func (rw *Rewriter) rewriteHelp(c *cobra.Command) {
	for _, s := range []*string{&c.Use, &c.Short, &c.Long, &c.Example, &c.Deprecated} {
		*s = rw.rewrite(*s)
	}

	if a := c.Annotations["aliases"]; a != "" {
		c.Annotations["aliases"] = rw.rewrite(a)
	}

	flag := func(f *pflag.Flag) {
		f.Usage, f.Deprecated = rw.rewrite(f.Usage), rw.rewrite(f.Deprecated)
	}
	c.LocalNonPersistentFlags().VisitAll(flag)
	c.PersistentFlags().VisitAll(flag)
}

// RewriteError rewrites an error's message. The result wraps err, so its class and exit code are preserved.
func (rw *Rewriter) RewriteError(err error) error {
	if err == nil || errors.As(err, new(keptError)) {
		return err
	}
	if s := rw.rewrite(err.Error()); s != err.Error() {
		return &rewrittenError{err, s}
	}
	return err
}

// Keep returns an error that is not rewritten, because it may speak of the real Docker. It returns nil for nil.
func Keep(err error) error {
	if err == nil {
		return nil
	}

	return keptError{err}
}

type keptError struct{ error }

func (k keptError) Unwrap() error { return k.error }

type rewrittenError struct {
	error
	text string
}

func (r *rewrittenError) Error() string { return r.text }
func (r *rewrittenError) Unwrap() error { return r.error }
