//go:build !race

package containerd

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/build"

	"shoal.dev/shoal/internal/engine"
)

// twoFiles is a context of the files a and b, whose times never change.
type twoFiles struct {
	content [2]string
	fetched string
}

func (c *twoFiles) List() (files []engine.BuildFile, err error) {
	for i, content := range c.content {
		f := engine.BuildFile{Path: "ab"[i : i+1], Mode: 0o644}
		f.Size, f.Sum = int64(len(content)), []byte(content)
		files = append(files, f)
	}
	return files, nil
}

func (*twoFiles) Ask(int) {}

func (c *twoFiles) Receive(index int, w io.Writer) error {
	c.fetched += c.content[index]
	_, err := io.WriteString(w, c.content[index])
	return err
}

func TestCappedBuild(t *testing.T) {
	fx := sharedFixture(t)
	files := &twoFiles{content: [2]string{"1", "2"}}
	o := engine.BuildOptions{Capped: &engine.CappedBuild{
		Title: "shop_web",
		Dockerfile: `FROM busybox:test
COPY a b /
RUN --mount=type=secret,id=key cat /a /b /run/secrets/key /proc/self/oom_score_adj; exit 3`,
		Context:    files,
		Secrets:    map[string][]byte{"key": []byte("-")},
		OnProgress: func(engine.BuildProgress) {},
	}}

	for _, b := range []string{"2", "3"} {
		files.content[1], files.fetched = b, ""
		_, _, err := fx.build(t, o, nil)
		got, _ := errors.AsType[*engine.BuildError](err)
		if got == nil || got.Message != "exit code 3" || got.Line != 3 || !strings.Contains(got.Step, "RUN") ||
			got.Output != "1"+b+"-1000\n" {
			t.Fatalf("got %#v, want line 3 to fail after reading the files and the secret", err)
		}
	}

	if files.fetched != "3" {
		t.Errorf("the second build fetched %q, want only the changed file", files.fetched)
	}
}

func TestACanceledCappedBuildLeavesNothingInUse(t *testing.T) {
	fx := sharedFixture(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	_, err := fx.engine.Builder().Build(ctx, nil, engine.BuildOptions{Capped: &engine.CappedBuild{
		Dockerfile: "FROM busybox:test\nRUN echo begun | tee /file; sleep 100",
		OnProgress: func(p engine.BuildProgress) {
			if p.Output != "" {
				cancel()
			}
		},
	}}, io.Discard)
	if err == nil || err.Error() != context.Canceled.Error() {
		t.Fatalf("got %v, want the build canceled", err)
	}

	// The records of other tests' plain builds may be in use.
	isLeft := func(r build.CacheRecord) bool { return r.InUse && strings.Contains(r.Description, "echo begun") }
	deadline, look := time.After(30*time.Second), time.Tick(10*time.Millisecond)
	for {
		records, err := fx.engine.Builder().BuildCache(t.Context())
		if err == nil && !slices.ContainsFunc(records, isLeft) {
			break
		}

		select {
		case <-look:
		case <-deadline:
			t.Fatalf("got %+v, %v; want the step's record released", records, err)
		}
	}

	if _, err := fx.engine.Builder().PruneBuildCache(t.Context(), engine.PruneBuildOptions{All: true}); err != nil {
		t.Error(err)
	}
}
