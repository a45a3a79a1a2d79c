package daemon

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// WarnOfDropped names the conditions that a list flag has replaced, since its user may have meant to add one. Whoever
// empties the list means to drop them all.
func WarnOfDropped(w io.Writer, flag string, earlier, now []string) {
	dropped := slices.DeleteFunc(slices.Clone(earlier), func(entry string) bool { return slices.Contains(now, entry) })
	if len(dropped) == 0 || len(now) == 0 {
		return
	}

	fmt.Fprintf(w, "WARNING: an earlier --%s no longer applies: %s\n"+
		"  To keep it, run the command again with every --%[1]s.\n", flag, Printable(strings.Join(dropped, ", ")))
}
