package compose

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/docker/cli/cli/compose/types"

	"shoal.dev/shoal/internal/cluster"
)

// File is a text file.
type File = cluster.File

// Bundle stands in for the disk, so that a manager can read the files of a user who has no access to its host.
//
// The stack may first have been deployed with more files and variables than a bundle has. So an unset variable is an
// error, and a secret or config without content stays as it is.
type Bundle struct {
	Files       []File // the Compose files, in merge order
	Attachments []File // the files that they refer to
}

// Options returns the options that read b, and neither files nor variables of this host.
func (b *Bundle) Options() Options {
	opts := Options{bundle: b}
	for _, f := range b.Files {
		opts.Files = append(opts.Files, f.Name)
	}
	return opts
}

// Reread returns the options that read a revision's stored files as its deploy did. Its Variables must be set.
func Reread(r cluster.Revision) Options {
	use := r.Variables
	opts := (&Bundle{Files: r.Files, Attachments: slices.Concat(r.Attachments, use.Committed)}).Options()
	opts.rereads, opts.Profiles, opts.EnvFiles = use, use.Profiles, use.GivenFiles
	opts.AllowsIdleRestrictions = true // they must not keep anybody from changing a password
	opts.FindCommit = func(string) string { return use.CommitID }
	return opts
}

func (b *Bundle) readFile(name string) ([]byte, error) {
	for _, f := range slices.Concat(b.Files, b.Attachments) {
		if filepath.Clean(f.Name) == filepath.Clean(name) {
			return []byte(f.Text), nil
		}
	}
	return nil, fmt.Errorf("%s: %w: attach it", name, fs.ErrNotExist)
}

// takeContent returns the content of a secret or config that is inline or in the bundle, and points o at an empty
// file, which docker/cli then reads. It returns false if the deployed object keeps its content.
func (a *adapter) takeContent(kind, name string, o *types.FileObjectConfig) (data []byte, ok bool) {
	missing := "variable " + a.inline[kind+"/"+name].value + " is not set"
	switch {
	case o.File == os.DevNull:
		inline := a.inline[kind+"/"+name]
		data, ok = []byte(inline.data), !inline.missing
	case o.External.External, o.File == "":
		return nil, true
	case a.bundle == nil:
		a.noteRead(o.File)
		return nil, true
	default:
		text, err := a.bundle.readFile(o.File)
		data, ok = text, err == nil
		missing = "file " + o.File + " is not attached"
		o.File = os.DevNull
	}

	if !ok {
		msg := fmt.Sprintf("%s, so %s %s must exist and keeps its content", missing, kind, name)
		a.record(finding{text: msg}, a.sources, kind+"s", name)
	}
	return data, ok
}
