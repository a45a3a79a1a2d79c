// Package upload gives services the files and folders beside their Compose file, which no node has.
//
// A relative bind becomes one of three mounts:
//
//   - a lasting folder, which is a part of a volume, if a container can write to the path or to one above it;
//   - otherwise a copy: an image of the swarm with the path's files, mounted read-only;
//   - or an empty read-only tmpfs, if there is nothing to copy.
//
// [Plan] chooses (plan.go), and finds each folder's volume (layout.go). It lists the files (copy.go) with what Git
// knows of them (git.go), and [Permissions] decides their modes and owners. A [Sender] compares the folders with the
// nodes' (check.go), and gives the swarm what it lacks (send.go, pack.go). A [Sync] does the work of `shoal files`.
// [CompareIgnored] finds the files of deployed copies that a new clone lacks (ignored.go).
package upload

import (
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// AllowUntracked is the value of --allow that sends the files which Git ignores in a lasting folder.
const AllowUntracked = "untracked"

// IsMountOf reports whether a mount is the copy or the folder that a deploy of the stack has made of a source.
func IsMountOf(stack string, before cluster.Project, source string, m mount.Mount) bool {
	if f := before.FindFolder(source); f.Volume != "" && m.Source == f.Volume {
		return cluster.SubpathInFolder(stack, m) == f.Subpath
	}

	bare, usual, spare := nameVolumes(stack, source)
	return cluster.IsCopyOf(m, source) || m.Source == bare || m.Source == usual || m.Source == spare
}

// listSome joins the first few names, and counts the others.
func listSome(names []string) string { return text.ListSome(names, 3) }

// formatPath returns a source for a message, in which a bare dot would look like the end of a sentence.
func formatPath(source string) string {
	if source == "." {
		return "./"
	}
	return compose.FormatPath(source)
}
