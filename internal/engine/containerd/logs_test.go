package containerd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func logConfig(driver string, opts ...string) container.HostConfig {
	c := container.LogConfig{Type: driver, Config: map[string]string{}}
	for _, o := range opts {
		k, v, _ := strings.Cut(o, "=")
		c.Config[k] = v
	}
	return container.HostConfig{LogConfig: c}
}

// A follower misses no line while the log is rotated and compressed.
func TestLogRotation(t *testing.T) {
	fx := sharedFixture(t)
	for name, h := range map[string]container.HostConfig{
		"json-file":  logConfig("json-file", "max-size=8k", "max-file=20"),
		"compressed": logConfig("json-file", "max-size=8k", "max-file=20", "compress=true"),
		"local":      logConfig("local", "max-size=8k", "max-file=20"),
		"ahead":      logConfig("local", "max-size=8k", "max-file=20", "mode=non-blocking"),
	} {
		t.Run(name, func(t *testing.T) {
			id := fx.create(t, engine.Spec{
				Config: &container.Config{
					Cmd: []string{"sh",
						"-c", "i=0; while [ $i -lt 400 ]; do echo line $i; i=$((i+1)); done; echo -n unfinished"},
				},
				HostConfig: &h,
			})
			if err := fx.engine.Start(t.Context(), id); err != nil {
				t.Fatal(err)
			}

			for _, follow := range []bool{true, false} {
				n := 0
				err := fx.engine.Logs(t.Context(), id, engine.LogOptions{
					Stdout: true,
					Follow: follow,
					Tail:   -1,
				}, func(line engine.LogLine) error {
					want := fmt.Sprintf("line %d\n", n)
					if n == 400 {
						want = "unfinished"
					}

					if string(line.Line) != want {
						return fmt.Errorf("got %q; want %q", line.Line, want)
					}

					n++
					return nil
				})
				if err != nil || n != 401 {
					t.Errorf("read %d lines, following %v, %v; want 401", n, follow, err)
				}
			}

			var tail []string
			err := fx.engine.Logs(t.Context(), id, engine.LogOptions{Stdout: true, Tail: 300},
				func(line engine.LogLine) error {
					tail = append(tail, string(line.Line))
					return nil
				})
			if err != nil || len(tail) != 300 || tail[0] != "line 101\n" {
				t.Errorf("the tail has %d lines, %v", len(tail), err)
			}

			files, err := filepath.Glob(filepath.Join(fx.dir, "root", "containers", id, "*log*"))
			if err != nil || len(files) < 3 {
				t.Errorf("log files %q, %v; want several", files, err)
			}

			for _, f := range files {
				if st, err := os.Stat(f); err != nil || st.Size() > 70<<10 {
					t.Errorf("%s: %v, %v", f, st, err)
				}

				zipped := strings.HasSuffix(f, ".gz")
				if zipped != (name != "json-file" && !strings.HasSuffix(f, ".log")) {
					t.Errorf("%s: is it compressed?", f)
				}
			}
		})
	}
}

// Lines may have any length. As in Docker, invalid UTF-8 is replaced.
func TestLogOfAnyBytes(t *testing.T) {
	fx := sharedFixture(t)
	h := logConfig("json-file")
	script := `head -c 65535 /dev/zero | tr '\000' x; echo; printf '\377a\000\376b\n'; echo end`
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sh", "-c", script}}, HostConfig: &h})
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	var got strings.Builder
	err := fx.engine.Logs(t.Context(), id, engine.LogOptions{
		Stdout: true,
		Follow: true,
		Tail:   -1,
	}, func(line engine.LogLine) error {
		got.Write(line.Line)
		return nil
	})

	if want := strings.Repeat("x", 65535) + "\n\ufffda\x00\ufffdb\nend\n"; err != nil || got.String() != want {
		t.Errorf("%d bytes, %v; want %d; the end is %q", got.Len(), err, len(want), got.String()[max(0, got.Len()-20):])
	}
}

// TestLogOptions checks line attributes, and LogPath and reading for each driver.
func TestLogOptions(t *testing.T) {
	fx := sharedFixture(t)
	c := &container.Config{
		Cmd:    []string{"sh", "-c", "echo x"},
		Labels: map[string]string{"colour": "red", "size": "big", "other": "1"},
		Env:    []string{"FISH=cod", "SHIP=a b"},
	}

	h := logConfig("json-file", "labels=colour,absent", "labels-regex=^si", "env=FISH",
		"env-regex=^SH", "tag={{.Name}}/{{.ID}}/{{.ImageName}}")
	id := fx.create(t, engine.Spec{Name: "tagged", Config: c, HostConfig: &h})
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	var got []map[string]string
	err := fx.engine.Logs(t.Context(), id, engine.LogOptions{
		Stdout: true,
		Follow: true,
		Tail:   -1,
	}, func(line engine.LogLine) error {
		got = append(got, line.Attrs)
		return nil
	})

	want := []map[string]string{{
		"colour": "red",
		"size":   "big",
		"FISH":   "cod",
		"SHIP":   "a b",
		"tag":    "tagged/" + id[:12] + "/busybox:test",
	}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, d)
	}

	for driver, path := range map[string]string{"json-file": filepath.Join(fx.dir, "root", "containers", "ID", "ID-json.log"), "local": "", "none": ""} {
		h := logConfig(driver)
		id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sh", "-c", "echo x"}}, HostConfig: &h})
		if i, err := fx.engine.Inspect(t.Context(), id); err != nil || i.LogPath != strings.ReplaceAll(path, "ID", id) {
			t.Errorf("%s: LogPath %q, %v; want %q", driver, i.LogPath, err, path)
		}

		if err := fx.engine.Start(t.Context(), id); err != nil {
			t.Fatal(err)
		}

		err := fx.engine.Logs(t.Context(), id, engine.LogOptions{
			Stdout: true,
			Tail:   -1,
		}, func(engine.LogLine) error { return nil })
		if driver == "none" &&
			(!errdefs.IsNotImplemented(err) || err.Error() != "configured logging driver does not support reading") ||
			driver != "none" && err != nil {
			t.Errorf("%s: %v", driver, err)
		}
	}
}

func TestAttachReplaysALocalLog(t *testing.T) {
	fx := sharedFixture(t)
	h := logConfig("local")
	id := fx.startAndAwaitReady(t, `printf 'caf\351\n'`, &h)

	var out strings.Builder
	open := func() (engine.Streams, error) { return engine.Streams{Stdout: &out}, nil }
	err := fx.engine.Attach(t.Context(), id, engine.AttachOptions{Stdout: true, Logs: true, Open: open})
	if err != nil || out.String() != "caf\xe9\nready\n" {
		t.Errorf("%q, %v", out.String(), err)
	}
}
