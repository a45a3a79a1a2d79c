package compose

import (
	"fmt"
	"strconv"
)

// Position is a line of a Compose file.
type Position struct {
	File string
	Line int // 0 if unknown
}

func (p Position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return p.File + ":" + strconv.Itoa(p.Line)
}

// Errorf returns an error that reads like those of [Load].
func (p Position) Errorf(format string, args ...any) error {
	return fmt.Errorf("%s: error: %w", p, fmt.Errorf(format, args...))
}

// Warningf returns a line that reads like the warnings of [Load].
func (p Position) Warningf(format string, args ...any) string {
	return fmt.Sprintf("%s: warning: %s", p, fmt.Sprintf(format, args...))
}

// positionOf returns where the key at path is written.
func (a *adapter) positionOf(path ...string) Position {
	return a.locate(a.sources, path)
}
