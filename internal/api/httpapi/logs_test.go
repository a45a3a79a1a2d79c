package httpapi_test

import (
	"context"
	"io"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

// editedLogs is an engine that changes each line of a log before it sends it.
type editedLogs struct {
	engine.Engine
	edit func(*engine.LogLine)
}

func (e editedLogs) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	return e.Engine.Logs(ctx, name, o, func(l engine.LogLine) error {
		e.edit(&l)
		return each(l)
	})
}

func TestClientLogDetails(t *testing.T) {
	attrs := map[string]map[string]string{"a\n": {"tag": "x/y", "colour": "red & blue"}}
	e := editedLogs{apitest.NewEngine(), func(l *engine.LogLine) { l.Attrs = attrs[string(l.Line)] }}
	runContainer(t, e, "print a; print b; sleep", container.Config{Tty: true})
	c, _ := newClient(t, engineHandler(e))
	for details, want := range map[bool]string{true: "colour=red+%26+blue,tag=x%2Fy a\n b\n", false: "a\nb\n"} {
		r, err := c.ContainerLogs(t.Context(), "box", client.ContainerLogsOptions{ShowStdout: true, Details: details})
		if err != nil {
			t.Fatal(err)
		}

		b, err := io.ReadAll(r)
		if string(b) != want || err != nil {
			t.Errorf("details %v: %q, %v; want %q", details, b, err, want)
		}

		r.Close()
	}
}

func TestClientNoLog(t *testing.T) {
	c, ctx := newClient(t, engineHandler(apitest.NewEngine()))
	if _, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:       "box",
		Config:     &container.Config{Image: "hello:1"},
		HostConfig: &container.HostConfig{LogConfig: container.LogConfig{Type: "none"}},
	}); err != nil {
		t.Fatal(err)
	}

	_, err := c.ContainerLogs(ctx, "box", client.ContainerLogsOptions{ShowStdout: true})
	const want = "Error response from daemon: configured logging driver does not support reading"
	if !errdefs.IsNotImplemented(err) || err.Error() != want {
		t.Errorf("error = %v; want %q", err, want)
	}
}
