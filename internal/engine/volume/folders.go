package volume

import (
	"cmp"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine/folder"
)

// A deploy sets these labels on the volumes of a stack, and on those that get the project's files.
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

	// The volume lacks the label if another mount has created it. Its name may also be that of a named volume.
	return strings.HasPrefix(e.Name, stack+"_files") && s.dir != "" && !e.mayHaveBacking() &&
		folder.HasRecord(s.dataDir(e.Name))
}

// IsFolderMount reports whether a deploy has made a volume's mount of a relative bind.
func IsFolderMount(m mount.Mount) bool {
	labels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
	return labels[labelFill] != "" || strings.HasPrefix(m.Source, labels[labelStack]+"_bind-")
}
