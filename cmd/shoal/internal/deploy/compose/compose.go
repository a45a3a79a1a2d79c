// Package compose reads Compose files into swarm objects (see [Load]). Every command that takes such files reads them
// here, so all report the same errors and warnings, with line numbers.
//
// Files are parsed once (yaml.go), resolved into one document by the Compose specification (resolve.go, with
// include.go and extends.go), adapted in memory to docker/cli's schema (adapt.go) and to the stack's reading
// (reading.go), loaded and converted by docker/cli (load.go, stack.go), and checked with the managers' own validation.
// None of this needs a daemon.
package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io"
)

// anyStack stands in for the name of the stack. It is short, so that it makes no object's name too long.
const anyStack = "s"

// PrintFindings prints what the deploy of a new stack would find in its files, and counts the errors among that.
func PrintFindings(w io.Writer, readingName string, opts Options) (errs, all int, err error) {
	found, err := validateProject(readingName, opts)
	for _, f := range found {
		fmt.Fprintln(w, f)
		if f.fatal {
			errs++
		}
	}
	return errs, len(found), err
}

// validateProject returns the findings that the deploy of a new stack would have: `stack deploy` if opts names files,
// and otherwise `shoal deploy`. readingName, unless it is empty, replaces that command's reading.
func validateProject(readingName string, opts Options) (found []finding, err error) {
	name, usual := anyStack, ReadingSwarm
	if len(opts.Files) == 0 {
		usual = ReadingCompose
		name, err = FindProject(&opts, "")
		if errors.Is(err, ErrNoProject) {
			return nil, errors.New("there is no compose.yaml in this folder or above it: name a file")
		}
		if err != nil {
			return nil, err
		}
	}

	opts.Reading, err = ParseReading(cmp.Or(readingName, string(usual)))
	if err != nil {
		return nil, err
	}

	opts.Build = opts.Reading == ReadingCompose
	_, found, err = validate(name, opts)
	return found, err
}
