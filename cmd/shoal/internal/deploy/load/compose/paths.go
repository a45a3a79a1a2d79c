package compose

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// rootedPath matches the paths that begin at a root or a home folder, of the client's system or the nodes'.
var rootedPath = regexp.MustCompile(`^([/~]|\\\\|[A-Za-z]:[/\\])`)

// isRelative reports whether a path in a Compose file depends on the file's folder.
func isRelative(path string) bool {
	return path != "" && !filepath.IsAbs(path) && !rootedPath.MatchString(path)
}

// joinPath returns the path from the first file's folder to what is called name in dir. Even an absolute name gives a
// relative path where there is one, so that the `./` binds of such a file stay relative.
func (a *adapter) joinPath(dir, name string) string {
	if !filepath.IsAbs(name) {
		return filepath.Join(dir, name)
	}
	if path, err := filepath.Rel(a.dir, name); err == nil {
		return path
	}
	return filepath.Clean(name)
}

// hostPath returns the name under which readFile finds a path that starts at the first file's folder.
func (a *adapter) hostPath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(a.dir, path)
}

// projectDirOf returns the folder from which the relative paths of the file at a position start.
func (a *adapter) projectDirOf(at Position) string {
	for _, file := range slices.Backward(a.sources) {
		if file.name == at.File {
			return a.hostPath(file.scope.dir)
		}
	}
	return a.dir
}

// rebasePaths makes the relative paths of a document, which start at dir, start at the first file's folder.
func (a *adapter) rebasePaths(doc map[string]any, dir string) {
	if dir == "" || dir == "." {
		return
	}

	// rebase returns v, which is a path or a mapping with one under key.
	rebase := func(v any, key string) any {
		long := mappingOf(v)
		path := v
		if long != nil {
			path = long[key]
		}

		if _, ok := path.(string); !ok || !isRelative(a.text(path)) || remoteName.MatchString(a.text(path)) {
			return v
		}

		path = FormatPath(filepath.Join(dir, a.text(path)))
		if long == nil {
			return path
		}

		long[key] = path
		return long
	}

	for _, section := range []string{"secrets", "configs"} {
		for name := range mappingAt(doc, section) {
			rebase(mappingAt(doc, section, name), "file")
		}
	}

	for name := range mappingAt(doc, "volumes") {
		// Other modes send the path as it is written, and refuse a change of a volume's options.
		volume := mappingAt(doc, "volumes", name)
		if a.IsComposeMode && a.findBoundFolder(volume) != "" {
			rebase(volume["driver_opts"], "device")
		}
	}

	for name := range mappingAt(doc, "services") {
		service := mappingAt(doc, "services", name)
		replaceEach(service, "build", func(v any) any { return rebase(v, "context") })
		replaceContexts(mappingAt(service, "build"), func(v any) any { return rebase(v, "") })
		replaceEach(service, "env_file", func(v any) any { return rebase(v, "path") })
		replaceEach(service, "label_file", func(v any) any { return rebase(v, "path") })
		replaceEach(service, "volumes", func(v any) any {
			if mappingOf(v)["type"] == "bind" {
				return rebase(v, "source")
			}
			if _, short := v.(string); !short {
				return v
			}

			mount := parseMount(a.text(v))
			rest, ok := strings.CutPrefix(a.text(v), mount.Source)
			if !ok || mount.Type != "bind" || !isRelative(mount.Source) {
				return v
			}

			return FormatPath(filepath.Join(dir, mount.Source)) + rest
		})
	}
}

// replaceContexts replaces each folder in the additional_contexts of a build.
func replaceContexts(build map[string]any, replace func(any) any) {
	const key = "additional_contexts"
	for name, v := range mappingAt(build, key) {
		if !strings.Contains(fmt.Sprint(v), ":") {
			mappingAt(build, key)[name] = replace(v)
		}
	}

	list, _ := build[key].([]any)
	for i, line := range list {
		if name, v, ok := strings.Cut(fmt.Sprint(line), "="); ok && !strings.Contains(v, ":") {
			list[i] = fmt.Sprint(name, "=", replace(v))
		}
	}
}

// replaceEach replaces the value of a key, or each of its elements if it is a list.
func replaceEach(m map[string]any, key string, replace func(any) any) {
	list, isList := m[key].([]any)
	for i, e := range list {
		list[i] = replace(e)
	}
	if !isList && m[key] != nil {
		m[key] = replace(m[key])
	}
}

// FormatPath returns a clean path as a file writes it, such as ./data, which is not taken for the name of a volume.
func FormatPath(path string) string {
	path = filepath.ToSlash(path)
	if filepath.IsAbs(path) || path == "." || path == ".." || strings.HasPrefix(path, "../") {
		return path
	}
	return "./" + path
}

// defaultContexts gives the builds of an included project that name no context the project's folder.
func defaultContexts(doc map[string]any, dir string) {
	for name := range mappingAt(doc, "services") {
		if build := mappingAt(doc, "services", name, "build"); build != nil && build["context"] == nil {
			build["context"] = FormatPath(dir)
		}
	}
}
