package compose

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// This file finds the files of a stack's last deploy in this client's folder.

// locateFile returns where this host has a file that another deploy has named, or "". That deploy may have run in
// another clone or from a subfolder, so the longest end of the path counts that exists in one of the folders.
func locateFile(name string, folders ...string) string {
	parts := strings.FieldsFunc(name, func(r rune) bool { return r == '/' || r == '\\' })
	for i := range parts {
		tail := filepath.Join(parts[i:]...)

		// An absolute path begins with a clone's folder, which may have any name. But each folder of a project may
		// have a compose.yaml, so that name alone would let the file for development pass for prod/compose.yaml.
		isOfAClone := !isRelative(name) && !slices.Contains(defaultFiles, tail)
		for _, folder := range folders {
			absolute, _ := filepath.Abs(folder) // without it, no name matches
			ownNames := []string{".", "..", filepath.Base(absolute)}
			isRightFolder := i == 0 || isOfAClone || slices.Contains(ownNames, parts[i-1])
			if isRightFolder && filepath.IsLocal(tail) && isProjectFile(folder, tail) {
				return filepath.Join(folder, tail)
			}
		}
	}
	return ""
}

// HasNamesake reports whether the folder above the project's, or one up to two levels below it, has another file
// for this stack under the name that a deploy has used. A revision does not record in which folder its deploy ran.
func (o *Options) HasNamesake(stack, deployed string) bool {
	name := strings.ReplaceAll(filepath.Clean(deployed), ".."+string(filepath.Separator), "")
	own, err := os.Stat(o.Files[0])
	if o.search == nil || err != nil || !isRelative(deployed) {
		return false
	}

	for _, folders := range []string{"..", "*", "*/*"} {
		files, _ := filepath.Glob(filepath.Join(o.search.dir, folders, name)) // an invalid pattern matches nothing
		for _, file := range files {
			if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || os.SameFile(info, own) {
				continue
			}
			if implied, err := FindProject(&Options{Files: []string{file}}, ""); err == nil && implied == stack {
				return true
			}
		}
	}
	return false
}

// isProjectFile reports whether a file exists within a folder. An operator chooses the names in a revision, and must
// not make a colleague's client read other files than the project's.
func isProjectFile(folder, file string) bool {
	info, err := os.Stat(filepath.Join(folder, file))
	return err == nil && info.Mode().IsRegular() && checkWithin(folder, file) == nil
}

// ListOmitted returns those Compose files of the last deploy that still exist, but were not read, not even through
// `include` or `extends`.
func (s *Stack) ListOmitted(deployed []string) (omitted []string) {
	a := s.adapter
	if a.bundle != nil {
		return nil
	}

	read := slices.Clone(a.Files)
	for _, file := range a.referenced {
		read = append(read, a.hostPath(file.path))
	}

	var infos []os.FileInfo
	for _, path := range read {
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() { // standard input or a pipe may have any file's content
			return nil
		}
		infos = append(infos, info)
	}

	for _, name := range deployed {
		path := locateFile(name, filepath.Dir(a.Files[0]), ".")
		info, err := os.Stat(path)
		if err == nil && !slices.ContainsFunc(infos, func(other os.FileInfo) bool { return os.SameFile(info, other) }) {
			omitted = append(omitted, filepath.ToSlash(path))
		}
	}
	return omitted
}

// UsesDefaultFiles reports whether [FindProject] has chosen the Compose files by their default names.
func (o *Options) UsesDefaultFiles() bool {
	return o.search != nil && !o.search.isNamedByDotEnv && o.search.found == nil
}

// ListAddedOverrides returns the override files that [FindProject] has found, if the last deploy has named its files
// and none of them is one.
func (o *Options) ListAddedOverrides(last shoalapi.StackSource) (added []string) {
	isOverride := func(name string) bool {
		return slices.Contains(overrideFiles, name[strings.LastIndexAny(name, `/\`)+1:])
	}
	hasLeftOut := len(last.Files) > 0 && !last.UsesDefaultFiles && !slices.ContainsFunc(last.Files, isOverride)
	if !hasLeftOut || !o.UsesDefaultFiles() {
		return nil
	}

	for _, name := range o.Files {
		if isOverride(name) {
			added = append(added, filepath.ToSlash(name))
		}
	}
	return added
}

// ListActiveServices returns the services of the files that no inactive profile leaves out, even if the files have
// errors. It returns none if they cannot be read.
func ListActiveServices(opts Options) (names []string) {
	a, err := readFiles(opts)
	if err != nil {
		return nil
	}

	for name := range mappingAt(a.resolved, "services") {
		if _, isDisabled := a.disabled[name]; !isDisabled {
			names = append(names, name)
		}
	}
	return names
}

// UseDeployed replaces what [FindProject] has found with what the last deploy has read. It changes nothing, and returns
// false, if this folder lacks one of those Compose files. What a flag or the shell has named stays.
func (o *Options) UseDeployed(last shoalapi.StackSource) bool {
	if o.search == nil || len(last.Files) == 0 {
		return true
	}

	var files []string
	for _, name := range last.Files {
		files = append(files, locateFile(name, o.search.dir))
	}
	if slices.Contains(files, "") {
		return false
	}

	if !slices.Equal(files, o.Files) {
		o.Files, o.EnvFiles = files, o.search.envFiles
	}
	if len(o.Profiles) == 0 {
		o.Profiles = last.Profiles
	}
	if o.EnvFiles != nil || slices.Equal(last.EnvFiles, []string{cluster.DotEnv}) {
		return true
	}

	for _, name := range last.EnvFiles {
		path := filepath.Join(filepath.Dir(files[0]), name)
		if file, err := filepath.Rel(o.search.dir, path); err == nil && isProjectFile(o.search.dir, file) {
			o.EnvFiles = append(o.EnvFiles, path)
		}
	}
	return true
}
