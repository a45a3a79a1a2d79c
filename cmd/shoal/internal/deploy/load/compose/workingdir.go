package compose

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// Files write ${PWD}/conf where they mean ./conf, since both are the same under Compose. Here an absolute source is a
// path on a node, so the deploy is asked which of the two a mount means.

var startsWithPWD = regexp.MustCompile(`^\$\{?PWD\b`)

// notePWDSources remembers the sources of mounts that start with ${PWD}. The file's variables are not yet substituted.
func (a *adapter) notePWDSources(file *sourceFile) {
	if pwd, _ := a.lookup("PWD"); !filepath.IsAbs(pwd) {
		return
	}

	for name := range mappingAt(file.dict, "services") {
		for _, entry := range asList(mappingAt(file.dict, "services", name)["volumes"]) {
			written, isShort := entry.(string)
			if !isShort {
				written = parseMount(entry).Source
			}
			if !startsWithPWD.MatchString(written) {
				continue
			}

			source, _ := a.substitute(written)
			if isShort {
				source = parseMount(source).Source
			}
			a.pwdSources = append(a.pwdSources, source)
		}
	}
}

// convertPWDSources makes those sources relative that [Options.MeansProjectPath] takes for the project's.
func (a *adapter) convertPWDSources() {
	if a.MeansProjectPath == nil || !a.IsComposeMode || a.bundle != nil || len(a.pwdSources) == 0 || a.BindsOn != "" {
		return
	}

	isWritten := map[string]bool{}
	for _, name := range a.serviceNames() {
		for _, entry := range a.mountsOf(name) {
			if v := parseMount(entry); !v.ReadOnly {
				isWritten[filepath.Clean(v.Source)] = true
			}
		}
	}

	for _, name := range a.serviceNames() {
		for s := range a.definitions(name) {
			entries, _ := s["volumes"].([]any)
			for i, entry := range entries {
				v := parseMount(entry)
				if v.Type != "bind" || !slices.Contains(a.pwdSources, v.Source) {
					continue
				}

				b := Bind{Service: name, Path: filepath.Clean(v.Source), Target: v.Target}
				b.Source = a.storedPath(b.Path)
				b.ReadOnly = !isWritten[b.Path] // all mounts of a path must get the same answer

				isInProject, err := a.MeansProjectPath(b)
				if err != nil {
					a.refuse(fmt.Sprintf("services.%s.volumes: %v", name, err), name, "volumes", strconv.Itoa(i))
				} else if isInProject {
					entries[i] = replaceSource(entry, FormatPath(b.Source))
				}
			}
		}
	}
}

// replaceSource returns an entry of volumes with another source.
func replaceSource(entry any, source string) any {
	if short, ok := entry.(string); ok {
		return source + short[len(parseMount(short).Source):]
	}

	mappingOf(entry)["source"] = source
	return entry
}
