package dryrun

import (
	"cmp"
	"io"
	"os"

	"github.com/docker/cli/cli/streams"

	"shoal.dev/shoal/internal/cluster/mask"
)

// BeginMasking makes [Cli.Out] and [Cli.Err] return streams that a later [Cli.MaskLogs] reaches.
func (c *Cli) BeginMasking() { c.mask.CompareAndSwap(nil, &mask.Mask{}) }

// MaskLogs hides values in all that is printed from now on, unless a person reads it on a terminal.
func (c *Cli) MaskLogs(m mask.Mask) { c.mask.Store(&m) }

// EndMasking is for a command that goes on to print data, which must arrive as it is.
func (c *Cli) EndMasking() { c.mask.Store(nil) }

// isLogged reports whether a stream may end in a log. Some CI systems give their jobs a terminal.
func isLogged(out *streams.Out) bool { return !out.IsTerminal() || os.Getenv("CI") != "" }

func (c *Cli) withMask(out *streams.Out) *streams.Out {
	if c.mask.Load() == nil || !isLogged(out) {
		return out
	}

	masked := streams.NewOut(maskedWriter{out, c})
	masked.SetIsTerminal(out.IsTerminal())
	return masked
}

// Hide applies the mask of [Cli.MaskLogs] to a text, wherever that is printed.
func (c *Cli) Hide(text string) string { return cmp.Or(c.mask.Load(), &mask.Mask{}).Hide(text) }

// HideInError returns an error that wraps err, with the mask of [Cli.MaskLogs] applied to its text.
func (c *Cli) HideInError(err error) error {
	m := c.mask.Load()
	if err == nil || m == nil || !isLogged(c.Cli.Err()) {
		return err
	}

	if hidden := m.Hide(err.Error()); hidden != err.Error() {
		return maskedError{err, hidden}
	}
	return err
}

type maskedError struct {
	error
	text string
}

func (e maskedError) Error() string { return e.text }
func (e maskedError) Unwrap() error { return e.error }

// maskedWriter relies on its users to write whole lines, as package progress does.
type maskedWriter struct {
	w   io.Writer
	cli *Cli
}

// Write implements [io.Writer].
func (m maskedWriter) Write(p []byte) (int, error) {
	_, err := io.WriteString(m.w, m.cli.Hide(string(p)))
	return len(p), err
}
