package builder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// programError means that BuildKit's program cannot be run, or has ended without a word.
type programError struct {
	path  string
	cause error
}

func (e *programError) Error() string {
	cause := e.cause
	if pathErr, ok := errors.AsType[*fs.PathError](cause); ok { // its path may be that of a descriptor
		cause = pathErr.Err
	}
	return fmt.Sprintf("cannot run %s: %v; install %s beside shoald", e.path, cause, wire.Program)
}

// openProgram keeps BuildKit's program open, so that this daemon goes on running the one of its own release after an
// upgrade has replaced the file.
func (b *Builder) openProgram() error {
	if b.program != nil {
		return nil
	}

	program, err := os.Open(b.cfg.Program)
	if err != nil {
		return &programError{b.cfg.Program, err}
	}

	b.program = program
	return nil
}

func (b *Builder) closeProgram() {
	_ = b.program.Close() // it was only held open, if at all
	b.program = nil
}
