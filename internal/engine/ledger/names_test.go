package ledger

import (
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
)

func TestMatchReference(t *testing.T) {
	ref, err := reference.ParseNormalizedNamed("busybox:1")
	if err != nil {
		t.Fatal(err)
	}

	for pattern, want := range map[string]bool{
		"busybox": true, "busy*:1": true, "docker.io/library/busybox": true, "docker.io/library/busybox:1": true,
		"docker.io/*/*": true, "docker.io/library/busybox:2": false, "r.example/library/busybox": false,
	} {
		if got := matchReference(pattern, ref); got != want {
			t.Errorf("%s: got %t, want %t", pattern, got, want)
		}
	}
}

// A client takes NotFound from a create for a missing image, and pulls.
func TestAMissingDonorIsNoMissingImage(t *testing.T) {
	for _, h := range []container.HostConfig{
		{PidMode: "container:nosuch"}, {IpcMode: "container:nosuch"}, {NetworkMode: "bridge", Links: []string{"nosuch"}},
	} {
		if _, err := New().ResolveDonors(&h); !errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) {
			t.Errorf("got %v, want InvalidArgument", err)
		}
	}
}

func TestALinkNamesItsTarget(t *testing.T) {
	l := New()
	add := func(name string, links ...string) *Container {
		h := &container.HostConfig{NetworkMode: "bridge", Links: links}
		c := &Container{ID: NewID(), Name: name, Config: &container.Config{}, HostConfig: h}
		l.Add(c, "")
		return c
	}
	db := add("db")
	wantNames := func(want ...string) {
		t.Helper()
		if got := l.summaries([]*Container{db})[0].Names; !slices.Equal(got, want) {
			t.Errorf("got the names %v, want %v", got, want)
		}
	}

	wantNames("/db")
	web := add("web", db.ID+":sql")
	wantNames("/db", "/web/sql")
	if got, err := l.FindOrLinked("web/sql"); got != db {
		t.Errorf("got %v, %v; want db", got, err)
	}

	l.Drop(web.ID)
	wantNames("/db")
}
