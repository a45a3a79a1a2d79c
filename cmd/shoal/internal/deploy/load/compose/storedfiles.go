package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// This file lets the swarm's COMPOSE_FILE choose a project's files, as that of .env does.

// settingNames lists the variables that say how a project is read. They count although no placeholder uses them.
var settingNames = []string{envFile, envPathSeparator, envProjectName, "COMPOSE_PROFILES"}

// IsSetting reports whether a variable says how a project is read, as COMPOSE_FILE does.
func IsSetting(id cluster.VariableID) bool {
	return id.File == cluster.DotEnv && slices.Contains(settingNames, id.Name)
}

// fileSearch records that [FindProject] has looked for the files, because neither a flag nor the shell has named them.
type fileSearch struct {
	// dir is the project's folder, and envFiles what [Options.EnvFiles] was before the search.
	dir      string
	envFiles []string
	// isNamedByDotEnv means that the local .env has a COMPOSE_FILE.
	isNamedByDotEnv bool
	// found is the search's result, once a stored list has replaced it.
	found []string
}

// ListStoredFiles returns the files in a stored COMPOSE_FILE, or nil. Whoever stores it must not make a colleague's
// client read other files than the project's, so a path that leaves the project's folder is an error.
func ListStoredFiles(stored cluster.VariableSet) ([]string, error) {
	list, _ := stored.Find(cluster.VariableID{File: cluster.DotEnv, Name: envFile})
	separator, _ := stored.Find(cluster.VariableID{File: cluster.DotEnv, Name: envPathSeparator})
	if list.Value == "" {
		return nil, nil
	}

	// The list serves the clients of all systems, whichever has stored it.
	paths := strings.ReplaceAll(list.Value, `\`, "/")
	files := strings.Split(strings.ReplaceAll(paths, ";", ":"), ":")
	if separator.Value != "" {
		files = strings.Split(paths, separator.Value)
	}

	for i, file := range files {
		files[i] = filepath.Clean(file)
		if !filepath.IsLocal(file) || !isRelative(file) || files[i] == "-" {
			return nil, errOutsideProject(file)
		}
	}
	return files, nil
}

func errOutsideProject(file string) error {
	return fmt.Errorf("a stored %s cannot name %.70q, which is outside the project:\n"+
		"use paths within the project's folder, such as compose.prod.yaml", envFile, file)
}

// UseStoredFiles replaces the files that [FindProject] has found with those of a COMPOSE_FILE in o.Stored, and reports
// whether there is one. Files that a flag or the shell has named stay.
func (o *Options) UseStoredFiles() (bool, error) {
	if o.search == nil {
		return false, nil
	}

	files, err := ListStoredFiles(o.Stored.VariableSet)
	if err != nil || files == nil {
		return false, err
	}

	for i, file := range files {
		files[i] = filepath.Join(o.search.dir, file)
		o.noteRead(files[i])
		if err := checkWithin(o.search.dir, file); err != nil {
			return false, err
		}
	}

	o.search = new(*o.search) // copies of the options share it
	o.search.found = o.Files
	o.Files, o.EnvFiles = files, o.search.envFiles
	if o.search.isNamedByDotEnv {
		o.keepDotEnv()
	}
	return true, nil
}

// checkWithin returns an error unless a file of a stored list exists in dir, also after its links are followed.
func checkWithin(dir, file string) error {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return err
	}

	target, err := filepath.EvalSymlinks(filepath.Join(dir, file))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the stored %s names %.70q, which this folder lacks:\n"+
			"restore the file, name the files with -f, or change it with 'shoal env set'", envFile, file)
	}
	if err != nil {
		return err
	}

	if path, err := filepath.Rel(dir, target); err != nil || !filepath.IsLocal(path) {
		return errOutsideProject(file)
	}
	return nil
}

// findsNameWithoutVariables reports whether a clone of the project, which has no .env, finds the stack's name.
// mayUseFolder accepts the name of the folder, which a clone may not have.
func (o Options) findsNameWithoutVariables(stack string, mayUseFolder bool) bool {
	if o.search == nil { // the files were named, or are a revision's, so whoever deploys them says which stack is meant
		return mayUseFolder
	}

	clone := Options{EnvFiles: []string{}}
	name, err := FindProject(&clone, "")
	if err != nil || name != stack {
		return false
	}

	written, _ := newAdapter(clone, ".").readProjectName(&clone) // FindProject has read it
	return written != "" || mayUseFolder
}
