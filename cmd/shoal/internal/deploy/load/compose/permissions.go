package compose

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// PermissionsKey is the top-level key that sets the modes and owners of the project's files. Compose ignores it.
const PermissionsKey = "x-shoal-permissions"

// Owner is a numeric user and group.
type Owner struct{ UID, GID int }

// Permission is an entry of [PermissionsKey]. A field is nil if the entry does not set it.
type Permission struct {
	Path  string // like [Bind.Source]
	Mode  *fs.FileMode
	Owner *Owner
}

// Covers reports whether a path of the project is the entry's own, or lies below it.
func (p Permission) Covers(file string) bool { return containsPath(p.Path, file) }

func containsPath(dir, file string) bool {
	below, err := filepath.Rel(dir, file)
	return err == nil && filepath.IsLocal(below)
}

func pathsOverlap(a, b string) bool { return containsPath(a, b) || containsPath(b, a) }

// Permissions returns the entries of [PermissionsKey]. A folder comes before its content.
func (s *Stack) Permissions() []Permission { return s.adapter.permissions }

// readPermissions fills a.permissions from all files, of which a later one wins. It must follow noteBinds.
func (a *adapter) readPermissions() {
	for _, file := range a.sources {
		section := file.dict[PermissionsKey]
		note := func(isFatal bool, text string, path ...string) {
			path = append([]string{PermissionsKey}, path...)
			a.record(finding{text: strings.Join(path, ": ") + ": " + text, fatal: isFatal}, []sourceFile{file}, path...)
		}

		switch {
		case section == nil:
		case mappingOf(section) == nil:
			note(true, `it must be a mapping, such as {./server.key: {mode: "0600"}}`)
		case !a.IsComposeMode:
			note(false, "it is ignored: "+switchMode)
		}

		for _, name := range slices.Sorted(maps.Keys(mappingOf(section))) {
			p, problem := a.parsePermission(name, mappingAt(file.dict, PermissionsKey, name))
			p.Path = filepath.ToSlash(filepath.Join(file.scope.dir, name))
			isMounted := slices.ContainsFunc(a.binds, func(b Bind) bool { return pathsOverlap(b.Source, p.Path) })
			if problem != "" {
				note(true, problem, name)
			} else if !isMounted && len(a.disabled) == 0 {
				note(false, "no service mounts this path", name)
			}

			a.permissions = append(a.permissions, p)
		}
	}

	depth := func(p Permission) int { return len(filepath.Join(a.dir, "/", p.Path)) }
	slices.SortStableFunc(a.permissions, func(x, y Permission) int { return cmp.Compare(depth(x), depth(y)) })
}

// parsePermission returns the mode and the owner of an entry, or what is wrong with it.
func (a *adapter) parsePermission(name string, entry map[string]any) (p Permission, problem string) {
	if !isRelative(name) || strings.Contains(name, "*") {
		return p, "name one file or folder of the project, such as ./server.key"
	}
	if len(entry) == 0 {
		return p, `set a mode or an owner, as in {mode: "0600", owner: "999:999"}`
	}

	for _, key := range slices.Sorted(maps.Keys(entry)) {
		switch value := a.text(entry[key]); key {
		case "mode":
			mode, err := strconv.ParseUint(strings.TrimPrefix(value, "0o"), 8, 9)
			if err != nil {
				return p, fmt.Sprintf("the mode %q is not an octal number up to 0777", value)
			}
			p.Mode = new(fs.FileMode(mode))
		case "owner":
			user, group, _ := strings.Cut(value, ":")
			uid, userErr := strconv.ParseUint(user, 10, 31)
			gid, groupErr := strconv.ParseUint(cmp.Or(group, user), 10, 31)
			if userErr != nil || groupErr != nil {
				return p, fmt.Sprintf("the owner %q is not UID or UID:GID: write numbers, such as 999:999", value)
			}
			p.Owner = &Owner{UID: int(uid), GID: int(gid)}
		default:
			return p, key + " is an unknown key: the keys are mode and owner"
		}
	}
	return p, ""
}

// formatPermissions returns the entries of all files as the value of one [PermissionsKey].
func (a *adapter) formatPermissions() map[string]any {
	section := map[string]any{}
	for _, p := range a.permissions {
		if p.Mode != nil {
			setEntry(section, FormatPath(p.Path), "mode", fmt.Sprintf("%04o", uint32(*p.Mode)))
		}
		if p.Owner != nil {
			setEntry(section, FormatPath(p.Path), "owner", fmt.Sprintf("%d:%d", p.Owner.UID, p.Owner.GID))
		}
	}
	return section
}
