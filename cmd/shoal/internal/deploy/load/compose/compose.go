// Package compose reads Compose files into swarm objects (see [Load]). Every command that takes such files reads them
// here, so all report the same errors and warnings, with line numbers.
//
// Files are parsed once (yaml.go), resolved into one document by the Compose specification (resolve.go, with
// include.go and extends.go), adapted in memory to docker/cli's schema (adapt.go) and to the stack's mode
// (mode.go), loaded and converted by docker/cli (load.go, stack.go), and checked with the managers' own validation.
// None of this needs a daemon.
package compose

import (
	"fmt"
	"io"
)

// PrintFindings prints the errors and warnings that [Load] would report, and counts them.
func PrintFindings(w io.Writer, name string, opts Options) (errs, all int, err error) {
	opts.onlyValidates = true
	_, found, err := validate(name, opts)
	for _, f := range found {
		fmt.Fprintln(w, f)
		if f.fatal {
			errs++
		}
	}
	return errs, len(found), err
}
