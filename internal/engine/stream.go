package engine

import (
	"context"
	"io"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

// ErrExecStarted is the Conflict of starting an exec instance for a second time.
var ErrExecStarted = errdefs.ErrConflict.WithMessage("the exec command was started before")

// Execs runs additional commands in running containers. Exec instances are held in memory only, until a few minutes
// after they exit or until their container is removed.
type Execs interface {
	// CreateExec creates an exec instance without running it. It returns Conflict if the container is not running.
	CreateExec(ctx context.Context, name string, r container.ExecCreateRequest) (id string, err error)
	// StartExec runs an exec instance. Unless o.Detach is set, it waits until the command has exited and its output
	// is written. It returns early if the client disconnects, sends the detach keys, or closes the input of a
	// terminal; the command then keeps running and its output is discarded.
	//
	// A second start returns [ErrExecStarted]. An error before o.Open is called leaves the instance unchanged.
	StartExec(ctx context.Context, id string, o ExecStart) error
	ResizeExec(ctx context.Context, id string, height, width uint) error
	// InspectExec returns the state of an exec instance. The exit code is recorded before StartExec returns.
	InspectExec(ctx context.Context, id string) (*container.ExecInspectResponse, error)
}

// Attachments connects clients to the standard streams of a container's main process.
type Attachments interface {
	// Attach copies the streams until the container has exited and its output is written, or until the client leaves
	// as described for StartExec. If the container is not running, Attach waits for it to start and captures its
	// output from the first byte.
	Attach(ctx context.Context, name string, o AttachOptions) error
	// Resize sets the size of the container's terminal. It returns Conflict if the container is not running.
	Resize(ctx context.Context, name string, height, width uint) error
}

// Streams holds a client's standard streams. The engine may keep using them, until I/O fails, after the call that
// received them has returned. The caller must close them once it returns.
type Streams struct {
	Stdin          io.Reader // nil for no input
	Stdout, Stderr io.Writer // nil discards the output; a terminal uses only Stdout
}

// ExecStart holds the parameters for starting an exec instance.
type ExecStart struct {
	Detach      bool
	ConsoleSize *[2]uint // height and width; defaults to the size given to CreateExec
	// Open returns the client's streams; an error aborts the start. Unless Detach is set, it is called once, after
	// all checks have passed.
	Open func() (Streams, error)
}

// AttachOptions holds the parameters of an attach.
type AttachOptions struct {
	Stdin, Stdout, Stderr bool
	Logs                  bool // replay the container's log first
	Stream                bool // stream live output
	// DetachKeys is the key sequence that detaches from a terminal. It defaults to "ctrl-p,ctrl-q".
	DetachKeys string
	// Open returns the client's streams. It is called once, after the engine has subscribed to the output.
	Open func() (Streams, error)
}
