package containerd

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// A daemon that dies while an exec starts leaves a FIFO without a reader. The next daemon needs the PID to kill the
// process, if it is a health probe.
func TestExecWithoutDaemonKeepsItsPID(t *testing.T) {
	fx := sharedFixture(t)
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: script("sleep")}})
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}

	ctx := fx.engine.withNamespace(t.Context())
	err := fx.engine.tasks.CreateExec(ctx, &taskapi.ExecProcessRequest{
		ID:     id,
		ExecID: "orphan",
		Stdout: fifo,
		Stderr: fifo,
		Spec:   must(typeurl.MarshalAnyToProto(&specs.Process{Cwd: "/", Args: []string{"/bin/sleep", "4711"}})),
	})
	if err != nil {
		t.Fatal(err)
	}

	startCtx, abandon := context.WithCancel(ctx)
	defer abandon()
	go func() { _, _ = fx.engine.tasks.Start(startCtx, id, "orphan") }()

	if !poll(time.Minute, func() bool { return strings.Contains(commandLines(t, id), "sleep 4711") }) {
		t.Fatal("the command did not start")
	}
	abandon()

	state, err := fx.engine.tasks.State(ctx, id, "orphan")
	if err != nil || state.Pid == 0 {
		t.Errorf("state = %v, %v; want a PID", state, err)
	}
}
