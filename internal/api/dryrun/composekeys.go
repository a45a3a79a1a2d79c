package dryrun

import (
	"strings"

	"shoal.dev/shoal/internal/lib/composekey"
)

// withComposeKeys returns a service's settings under the keys of a Compose file.
func (s setting) withComposeKeys() setting {
	var out setting
	for _, part := range s.parts {
		renamed, moved := part.renameParts(part.name)
		renamed.name = composekey.Of(part.name)
		if renamed.isSet() {
			out.parts = append(out.parts, renamed)
		}
		out.parts = append(out.parts, moved...)
	}
	return out
}

// renameParts gives Compose's keys to the parts of s, which has the given path. It takes out the parts that a file has
// at the service's top level, such as the label behind pre_start, and returns them as moved.
func (s setting) renameParts(path string) (renamed setting, moved []setting) {
	renamed = s
	renamed.parts = nil

	parentKey := composekey.Of(path)
	for _, part := range s.parts {
		key := composekey.Of(part.path(path))
		part, movedBelow := part.renameParts(part.path(path))
		moved = append(moved, movedBelow...)

		name, isBelowParent := strings.CutPrefix(key, parentKey)
		if !isBelowParent || parentKey == "" {
			part.name = key
			moved = append(moved, part)
			continue
		}

		if !part.isElement() {
			part.name = strings.TrimPrefix(name, ".")
		}
		renamed.parts = append(renamed.parts, part)
	}
	return renamed, moved
}
