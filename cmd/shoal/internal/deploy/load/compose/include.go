package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// inclusion is an entry of `include`: another project, whose objects join the stack.
type inclusion struct {
	paths    []string // in merge order
	dir      string
	envFiles []string
}

// readIncludes returns one document of the projects that a file includes. chain holds the files that led to it.
func (a *adapter) readIncludes(file sourceFile, chain []string) map[string]any {
	all := map[string]any{}
	entries, ok := file.dict["include"].([]any)
	if !ok && file.dict["include"] != nil {
		a.fail(referrer{file, []string{"include"}}, "include must be a list")
	}

	// As in Compose, an earlier entry wins over a later one.
	for i, entry := range slices.Backward(entries) {
		r := referrer{file, []string{"include", strconv.Itoa(i)}}
		a.scope = file.scope
		if in, ok := a.parseInclusion(r, entry); ok {
			a.addProject(r, all, a.readProject(r, in, chain))
		}
	}

	a.scope = file.scope
	return all
}

// parseInclusion reads an entry of include, in short or long form.
func (a *adapter) parseInclusion(r referrer, entry any) (in inclusion, ok bool) {
	long := mappingOf(entry)
	if long == nil {
		long = map[string]any{"path": entry}
	}

	ok = true
	for key, v := range long {
		texts, valid := a.textList(v)
		switch {
		case strings.HasPrefix(key, "x-"), v == nil:
			continue
		case key == "path":
			in.paths = texts
		case key == "env_file":
			in.envFiles = texts
		case key == "project_directory":
			in.dir, valid = strings.Join(texts, ""), valid && len(texts) == 1
		default:
			a.fail(r, "include: "+key+" is not one of path, project_directory and env_file", key)
			ok = false
			continue
		}

		if !valid {
			a.fail(r, "include: "+key+" must be a path", key)
			ok = false
		}
	}

	if ok && len(in.paths) == 0 {
		a.fail(r, "include: the entry has no path")
	}
	return in, ok && len(in.paths) > 0
}

// textList returns a text or a list of texts, of which none may be empty.
func (a *adapter) textList(v any) (texts []string, ok bool) {
	for _, e := range asList(v) {
		if _, isText := e.(string); !isText || a.text(e) == "" {
			return nil, false
		}

		texts = append(texts, a.text(e))
	}

	return texts, true
}

// readProject returns the document of an included project, with its paths starting at the first file's folder.
func (a *adapter) readProject(r referrer, in inclusion, chain []string) map[string]any {
	outer := r.file.scope
	var files []sourceFile
	for i, path := range in.paths {
		file, err := a.openReferenced(outer.dir, path)
		if err == nil {
			err = checkChain(chain, file.name)
		}
		if err != nil {
			a.fail(r, "include: "+err.Error(), "path", strconv.Itoa(i))
			return nil
		}
		if !a.admit(r, file.written) {
			return nil
		}

		files = append(files, file)
	}

	own := scope{dir: filepath.Dir(files[0].path)}
	if in.dir != "" {
		own.dir = a.joinPath(outer.dir, in.dir)
	}

	own.vars = a.readProjectVariables(r, in, own.dir)
	maps.Copy(own.vars, outer.vars)
	for i := range files {
		files[i].scope = own
	}

	doc := a.mergeFiles(files, chain)
	defaultContexts(doc, own.dir)
	return doc
}

// readProjectVariables returns the variables of an inclusion's env_file, or else of the .env file in dir.
func (a *adapter) readProjectVariables(r referrer, in inclusion, dir string) map[string]string {
	vars := map[string]string{}
	readLocal := func(path string) error {
		text, err := a.readVariables(path)
		if err != nil {
			return err
		}

		warning, err := a.parseEnv(path, text, vars)
		if warning != "" {
			a.record(finding{text: "include: " + path + ": " + warning}, []sourceFile{r.file}, r.path...)
		}

		return err
	}

	var earlier []envFileEntry
	read := func(path string) error {
		use := envFileUse{user: "the included " + in.paths[0], earlier: earlier, scope: a.scope}
		use.path = path
		a.inputs.includeUses = append(a.inputs.includeUses, use)
		earlier = append(earlier, use.envFileEntry)

		before, file := maps.Clone(vars), a.storedPath(path)
		err := a.addStored(path, before, vars, readLocal(path))
		for _, name := range a.inputs.entries[file] {
			a.inputs.included[name] = file
		}
		return err
	}

	for i, name := range in.envFiles {
		if err := read(a.joinPath(r.file.scope.dir, name)); err != nil {
			a.fail(r, "include: "+err.Error(), "env_file", strconv.Itoa(i))
		}
	}

	if len(in.envFiles) == 0 && dir != "." { // the first file's .env is read already
		err := read(filepath.Join(dir, ".env"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EISDIR) {
			a.fail(r, "include: "+err.Error())
		}
	}

	return vars
}

// addProject merges the document of an included project, whose scope is the current one, into all.
func (a *adapter) addProject(r referrer, all, doc map[string]any) {
	for _, section := range append([]string{"services"}, objectSections...) {
		for name, object := range mappingAt(doc, section) {
			if id := section + "/" + name; a.ownVariables[id] == nil {
				a.ownVariables[id] = a.scope.vars
			}

			other, taken := mappingAt(all, section)[name]
			switch {
			case !taken:
			case reflect.DeepEqual(object, other): // included twice; a merge would double its lists
				delete(mappingAt(doc, section), name)
			case section == "services":
				msg := fmt.Sprintf("include: a later entry also has a service %s, and the two are merged", name)
				a.record(finding{text: msg}, []sourceFile{r.file}, r.path...)
			}
		}
	}

	a.mergeFile(all, doc)
}

// lookupFor returns a variable as the project that defines an object sees it.
func (a *adapter) lookupFor(section, object, name string) (string, bool) {
	// A secret or config never changes because its variable is missing, so only a stored variable counts as an input.
	if _, isStored := a.findStored(name); isStored || section == "services" {
		a.noteVariable(name, true)
	}

	if value, ok := a.lookup(name); ok {
		return value, true
	}
	value, ok := a.ownVariables[section+"/"+object][name]
	return value, ok
}
