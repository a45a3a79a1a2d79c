package agent

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
)

// oneImage is an engine that has every blob of the image "id".
type oneImage struct {
	engine.KeptImages

	mu     sync.Mutex
	isKept bool
}

func (e *oneImage) set(isKept bool) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.isKept = isKept
	return nil
}

func (e *oneImage) KeepImage(context.Context, engine.ImageContent, engine.FetchFunc) error {
	return e.set(true)
}

func (e *oneImage) ReleaseImage(context.Context, string) error { return e.set(false) }

func (e *oneImage) KeptImageIDs(context.Context) (ids []string, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.isKept {
		ids = []string{"id"}
	}
	return ids, nil
}

func TestWhenAnImageIsReleased(t *testing.T) {
	for name, tc := range map[string]struct {
		isKeeper, newSession bool
		after                time.Duration
	}{
		"withdrawn from a keeper":   {isKeeper: true},
		"left out by a new session": {isKeeper: true, newSession: true, after: cluster.ImageGrace},
		"found on another node":     {after: cluster.ImageGrace},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &oneImage{}
				k := newImageKeeper(Config{KeptImages: e, Log: slog.New(slog.DiscardHandler)})
				go func() { _ = k.run(t.Context()) }()
				want := func(when string, count int) {
					synctest.Wait()
					if ids, _ := e.KeptImageIDs(t.Context()); len(ids) != count {
						t.Errorf("%s: got %d kept images, want %d", when, len(ids), count)
					}
				}

				image := protocol.KeptImage{Root: cluster.ImageBlob{Digest: "id"}, Keep: tc.isKeeper}
				images := &protocol.KeptImages{All: []protocol.KeptImage{image}}
				k.assign(&protocol.Frame{Complete: true, Images: images})
				want("at first", 1)

				k.assign(&protocol.Frame{Complete: tc.newSession, Images: &protocol.KeptImages{}})
				if tc.after > 0 {
					<-time.After(tc.after - time.Second)
					want("just before its time", 1)
					<-time.After(time.Second)
				}
				want("in the end", 0)
			})
		})
	}
}

// failingImage is an engine that cannot keep an image until it is set.
type failingImage struct{ oneImage }

func (e *failingImage) KeepImage(ctx context.Context, _ engine.ImageContent, _ engine.FetchFunc) error {
	if ids, _ := e.KeptImageIDs(ctx); len(ids) == 0 {
		return errors.New("no space left")
	}
	return nil
}

func TestAKeeperReportsALastingFailureOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &failingImage{}
		k := newImageKeeper(Config{KeptImages: e, Log: slog.New(slog.DiscardHandler)})
		go func() { _ = k.run(t.Context()) }()
		want := func(isRecorded bool, after time.Duration, want string) {
			t.Helper()
			image := protocol.KeptImage{Root: cluster.ImageBlob{Digest: "id"}, Keep: true, Failed: isRecorded}
			k.assign(&protocol.Frame{Images: &protocol.KeptImages{All: []protocol.KeptImage{image}}})
			<-time.After(after)
			if got := k.unrecordedReport("node").ImageFailures["id"]; got != want {
				t.Errorf("got the failure %q, want %q", got, want)
			}
		}

		want(false, 5*time.Second, "")
		want(false, 5*time.Second, "no space left")
		want(true, time.Hour, "")
		_ = e.set(true)
		want(false, time.Second, "")
	})
}
