package volume

import (
	"strings"

	"shoal.dev/shoal/internal/engine/refill"
)

// A deploy sets these labels on the volumes of a stack, and on the seeded ones among them.
const (
	labelStack = "com.docker.stack.namespace"
	labelFill  = "shoal.fill"
)

// isProjectFolder reports whether a volume stands for a relative bind of a Compose file, such as ./data. Under Compose
// that is a folder, which no prune touches. It goes by what every release has stored, since a new label in a mount
// would restart tasks. Store.mu must be held.
func (s *Store) isProjectFolder(e *entry) bool {
	stack := e.Labels[labelStack]
	switch {
	case stack == "", e.Mark != "", isAside(e.Name): // neither a preview's copy nor old data is the folder
		return false
	case strings.HasPrefix(e.Name, stack+"_bind-"), e.Labels[labelFill] != "":
		return true
	}

	// A seeded volume lacks the label if another mount has created it. Its name may also be that of a named volume.
	return strings.HasPrefix(e.Name, stack+"_files") && s.dir != "" && !e.mayHaveBacking() &&
		refill.IsSeeded(s.dataDir(e.Name))
}
