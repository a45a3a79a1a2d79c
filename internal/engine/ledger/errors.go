package ledger

import (
	"fmt"
)

// classError is an error that belongs to an errdefs class but omits the class name from its message.
type classError struct {
	class error
	text  string
}

func (e *classError) Error() string { return e.text }

func (e *classError) Unwrap() error { return e.class }

// Errorf returns an error of the given errdefs class. Unlike %w, it keeps the class name out of the message, which
// can therefore match Docker's exactly.
func Errorf(class error, format string, args ...any) error {
	return &classError{class: class, text: fmt.Sprintf(format, args...)}
}
